//! No public function panics or hangs on a zero or on the largest duration, count or size. A setting that is accepted
//! is also used, because most take effect only later, in a task.

mod table;

use std::sync::Arc;
use std::time::Duration;

use cluster_failure::breaker::BreakerConfig;
use cluster_failure::{BackoffConfig, Jitter};
use cluster_pool::client::{ClientHost, Retry};
use cluster_pool::identity::Validity;
use cluster_pool::internal::encoding;
use cluster_pool::peer::{Compression, OrderKey, Overflow, OwnedPeer};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::router::ReadLimits;
use cluster_pool::{
    Authority, Channel, ConnectionConfig, ConnectionManager, Headers, Message, Own, Peer, PeerConfig, PoolConfig,
    QuicConfig, QuicTransport, Request, Router, StreamingCall, TypedRequest, frame, message_fn, request_fn,
    streaming_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use table::{Extreme, check, rows};

const ECHO: Channel = Channel(1);
const S: Duration = Duration::from_secs(1);
const NS: Duration = Duration::from_nanos(1);
const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn extremes() {
    check(rows! { |x|
        pair(async |p| p.a.pool.close(x.span).await);
        pair(async |p| p.a.pool.who_is_at(p.b.addr, x.span).await);
        pair(async |p| p.a.pool.get_or_create_at(p.b.addr).await.unwrap().request(x.u16, b"", x.usize, x.span).await);
        pair(async |p| traffic(&p.peer, x.span).await);
        pair(async |p| p.peer.request(Channel(x.u16), "", x.span).await);
        pair(async |p| p.peer.open_stream(ECHO, x.span).await);
        pair(async |p| p.peer.open_bulk(ECHO, x.span).await);
        pair(async |p| p.peer.open_call::<Ping>(Some(x.span), S).await?.1.next().await);
        pair(async |p| (traffic(&p.peer, S).await, p.peer.metrics().request_latency.quantile(x.u64 as f64)));

        own(async |own| own.call(Request::new(ECHO, "", x.span)).await);
        own(async |own| own.call(Request::of(&Ping, x.span).unwrap().with_order_key(OrderKey::of(x.u64))).await);
        own(async |own| own.send(Message::new(ECHO, "").with_time_to_live(x.span)).await.unwrap().await);
        own(async |own| own.open_stream(ECHO, Headers::new(), None, x.span).await);

        client(|_| {}, async |c| c.close(x.span).await);
        client(|_| {}, async |c| c.ask(&Ping, Retry::Always, x.span).await);
        client(|_| {}, async |c| {
            let connection = c.get_connection().await.unwrap();
            connection.open_call::<Ping>(Some(x.span), x.span).await?.1.next().await
        });
        client(|c| c.max_retries = x.u32, ask_with_a_failure);
        client(|c| c.connections_per_host = x.usize, ask_with_a_failure);
        client(|c| c.retry_delay = x.span, ask_with_a_failure);
        client(|c| c.avoid = x.span, ask_with_a_failure);
        client(|c| c.resolve_interval = x.span, ask_with_a_failure);
        client(|c| c.pool.max_total = x.usize, ask_with_a_failure);
        client(|c| c.pool.event_queue_len = x.usize, ask_with_a_failure);

        set(|s| s.at_once = x.usize);
        set(|s| s.read.message_len_max = x.usize);
        set(|s| s.read.sender_bytes_max = x.usize);
        set(|s| s.read.bytes_max = x.usize);
        set(|s| s.read.short_bytes_max = x.usize);
        set(|s| s.read.reply_bytes_max = x.usize);

        set(|s| s.pool.dial_timeout = x.span);
        set(|s| s.pool.dials_max = x.usize);
        set(|s| s.pool.handshakes_max = x.usize);
        set(|s| s.pool.streams_served_max = x.usize);
        set(|s| s.pool.open_streams_max = x.usize);
        set(|s| s.pool.event_queue_len = x.usize);
        set(|s| s.pool.first_frame_timeout = x.span);
        set(|s| s.pool.max_total = x.usize);
        set(|s| s.pool.max_per_peer = x.usize);
        set(|s| s.pool.max_bulk_per_peer = x.usize);
        set(|s| s.pool.max_per_client = x.usize);
        set(|s| s.pool.idle_timeout = x.span);
        set(|s| s.pool.idle_check_interval = x.span);
        set(|s| s.pool.certificate_grace = x.span);

        set(|s| s.peer.queue_len_max = x.usize);
        set(|s| s.peer.queue_bytes_max = x.usize);
        set(|s| (s.peer.queue_bytes_max, s.peer.overflow) = (x.usize.max(64), Overflow::DropOldest));
        set(|s| s.peer.queue_reserve_bytes = x.usize);
        set(|s| s.peer.queue_age_max = x.span);
        set(|s| s.peer.message_len_max = x.usize);
        set(|s| s.peer.in_flight_len_max = x.usize);
        set(|s| s.peer.in_flight_bytes_max = x.usize);
        set(|s| s.peer.requests_max = x.usize);
        set(|s| s.peer.request_bytes_max = x.usize);
        set(|s| s.peer.rest_after = x.span);
        set(|s| s.peer.seed = x.u64);
        set(|s| nearest_valid_counts(s, x));
        set(|s| nearest_valid_spans(s, x));

        set(|s| s.quic.initial_rtt = x.span);
        set(|s| s.quic.stream_window = x.u32);
        set(|s| s.quic.bulk_window = x.u32);
        set(|s| s.quic.mtu_max = x.u16);
        async { bind(QuicConfig { threads: x.usize, ..QuicConfig::default() }) };

        frame::read_frame(&mut &[0xff_u8; 16][..], x.usize);
        async { encoding::take_message_pack::<Vec<u8>>(&mut &[0x91, 1][..], x.usize) };
        async { Authority::generate("test".parse().unwrap(), x.u64) };
        async { authority().issue(&"a".parse().unwrap(), Validity::days(x.u64, x.u32)) };
        async { authority().issue(&"a".parse().unwrap(), Validity::lasting(1_795_000_000, x.span)) };
        async { authority().issue(&"a".parse().unwrap(), Validity::days(1_795_000_000, 1)).unwrap().check(x.u64) };
    });
}

#[derive(Debug, Serialize, Deserialize)]
struct Ping;

impl TypedRequest for Ping {
    const CHANNEL: Channel = Channel(2);
    type Reply = ();
}

impl StreamingCall for Ping {
    const CHANNEL: Channel = ECHO;
    type Request = ();
    type Reply = ();
}

#[derive(Default)]
struct Settings {
    quic: QuicConfig,
    pool: PoolConfig,
    peer: PeerConfig,
    read: ReadLimits,
    at_once: usize,
}

impl Settings {
    fn new() -> Self {
        Self { at_once: 2, ..Self::default() }
    }

    fn router(&self) -> Router {
        Router::builder()
            .read_limits(self.read)
            .on_message(ECHO, message_fn(|_, _| async { Ok(()) }))
            .on_request_limited(ECHO, request_fn(|_, body| async { Ok(body) }), self.at_once)
            .answer_limited(self.at_once, |_, _: Ping| async { Ok(()) })
            .on_stream(ECHO, streaming_fn::<Ping, _, _>(|_, _, _| async { Ok(()) }))
            .open_to_clients(ECHO)
            .open_to_clients(<Ping as TypedRequest>::CHANNEL)
            .build()
            .unwrap()
    }

    fn start(self) -> Pair {
        let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan())).with_quic(self.quic.clone());
        let [a, b] = ["a", "b"].map(|name| cluster.node(name, self.router(), self.pool.clone()));
        Pair { peer: a.peer(&b, self.peer), a, b, cluster }
    }
}

fn nearest_valid_counts(Settings { pool, peer, .. }: &mut Settings, x: Extreme) {
    let count = x.usize.clamp(1, 1 << 20);
    [pool.dials_max, pool.handshakes_max, pool.streams_served_max, pool.open_streams_max] = [count; 4];
    [pool.event_queue_len, pool.max_total, pool.max_per_peer, pool.max_bulk_per_peer] = [count; 4];
    [peer.queue_len_max, peer.in_flight_len_max, peer.requests_max] = [count; 3];
    [peer.message_len_max, peer.request_bytes_max] = [x.usize.clamp(1, 1 << 30); 2];
    assert_eq!((pool.check(), peer.check()), (Ok(()), Ok(())));
}

fn nearest_valid_spans(Settings { pool, peer, .. }: &mut Settings, x: Extreme) {
    let span = x.span.clamp(NS, 365 * DAY);
    [pool.dial_timeout, pool.first_frame_timeout, pool.idle_timeout, pool.idle_check_interval] = [span; 4];
    [pool.certificate_grace, peer.queue_age_max, peer.rest_after] = [span; 3];
    peer.backoff = BackoffConfig::new(span.min(DAY), DAY, Jitter::Additive).unwrap();
    peer.breaker = BreakerConfig::new(x.u32.max(1), 1.0, span.min(DAY), DAY, x.u32.max(1)).unwrap();
    assert_eq!((pool.check(), peer.check()), (Ok(()), Ok(())));
}

struct Pair {
    peer: OwnedPeer,
    a: TestNode,
    b: TestNode,
    cluster: TestCluster,
}

async fn pair<T>(call: impl AsyncFnOnce(&Pair) -> T) {
    let pair = Settings::new().start();
    pair.peer.request(ECHO, "", S).await.unwrap();
    call(&pair).await;
    // The receiver handles what is still on its way.
    tokio::time::sleep(S).await;
}

/// Uses the settings with a peer that runs and then stops, unless their check rejects them.
async fn set(change: impl FnOnce(&mut Settings)) {
    let mut settings = Settings::new();
    change(&mut settings);
    // A pool documents its panic, and a peer returns the error. A transport takes any settings.
    if settings.pool.check().is_err() || settings.peer.check().is_err() {
        return;
    }
    let pair = settings.start();
    traffic(&pair.peer, S).await;
    drop(pair.peer.open_stream(ECHO, S).await);
    drop(pair.peer.open_bulk(ECHO, S).await);
    pair.b.stop(S).await;
    traffic(&pair.peer, S).await;
    pair.a.stop(S).await;
}

/// Sends messages and requests of each kind at once: short, long, keyed and compressed.
async fn traffic(peer: &Peer, timeout: Duration) {
    let kinds = [(None, None), (Some(OrderKey::of(1)), None), (None, Some(Compression::Lz4))];
    let all = kinds.into_iter().flat_map(|kind| [(0, kind), (20_000, kind)]);
    join_all(all.map(|(len, kind)| async move {
        let mut message = Message::new(ECHO, vec![0; len]).with_time_to_live(timeout);
        let mut request = Request::new(ECHO, vec![0; len], timeout);
        (message.order_key, message.compression) = kind;
        (request.order_key, request.compression) = kind;
        let (sent, _reply) = tokio::join!(peer.send(message), peer.call(request));
        if let Ok(ticket) = sent {
            ticket.await;
        }
    }))
    .await;
}

async fn own<T>(call: impl AsyncFnOnce(&Own) -> T) {
    let (own, handling) = Own::new(&Settings::new().router(), "a".parse().unwrap(), cluster_types::Life::new(1, 1));
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(handling);
    call(&own).await;
    own.flushed().await;
}

async fn client<T>(change: impl FnOnce(&mut ConnectionConfig), call: impl AsyncFnOnce(&ConnectionManager) -> T) {
    let mut pair = Settings::new().start();
    let credentials = pair.cluster.client_credentials("client");
    let (transport, spawner) = pair.cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
    let mut config = ConnectionConfig::new([pair.b.addr.to_string()]);
    change(&mut config);
    if let Ok(client) = ConnectionManager::start_on(host, &credentials, config).await {
        call(&client).await;
    }
}

async fn ask_with_a_failure(client: &ConnectionManager) {
    let mut unserved = Some(Channel(9));
    let asked = client.execute_with_retry(Retry::Always, |connection| {
        let channel = unserved.take().unwrap_or(ECHO);
        async move { connection.request(channel, "", S).await }
    });
    drop(asked.await);
    client.mark_node_unhealthy(&"b".parse().unwrap());
}

fn authority() -> Authority {
    Authority::generate("test".parse().unwrap(), 1_795_000_000).unwrap()
}

fn bind(config: QuicConfig) -> bool {
    let credentials = TestCluster::new(Wire::Loopback).credentials("a");
    QuicTransport::bind("127.0.0.1:0".parse().unwrap(), config, &credentials).is_ok()
}
