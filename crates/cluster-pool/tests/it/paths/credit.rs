//! Saturated links: whoever has no credit waits, and takes none from others.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::ClientHost;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{OwnedPeer, Priority};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::router::{MESSAGE_LEN_MAX, ReadLimits};
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Context, Message, Outcome, Peer, PeerConfig, PoolConfig, Router,
    message_fn, request_fn, stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_types::internal::envelope;
use outside_tools::sized;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{ms, path};

const ECHO: Channel = Channel(1);
const SLOW: Channel = Channel(2);
const FETCH: Channel = Channel(3);
const ENDLESS: Channel = Channel(4);
const ONCE: Channel = Channel(5);
const BACK: Channel = Channel(6);

const MIB: usize = 1 << 20;
static BODY: [u8; MIB] = [7; MIB];
const LONG: Duration = Duration::from_secs(500);

fn router(limits: ReadLimits) -> Router {
    let slow = request_fn(|_, body: Bytes| async move {
        tokio::time::sleep(ms(11_000)).await;
        Ok(body)
    });
    let echo = stream_fn(|_, mut stream: LinkStream| async move {
        if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
            stream.send.finish();
        }
    });
    let endless = stream_fn(|_, mut stream: LinkStream| async move { while stream.write_all(&BODY).await.is_ok() {} });
    let builder = Router::builder()
        .read_limits(limits)
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .on_request(SLOW, slow)
        .on_request(FETCH, request_fn(|_, _| async { Ok(Bytes::from_static(&BODY)) }))
        .on_message(ECHO, message_fn(|_, _| async { Ok(()) }))
        .on_stream(ECHO, echo)
        .on_stream(ENDLESS, endless)
        .on_stream(ONCE, stream_fn(|_, mut stream: LinkStream| async move { stream.send.finish() }));
    builder.open_to_clients(SLOW).build().unwrap()
}

struct Pair {
    cluster: TestCluster,
    a: TestNode,
    b: TestNode,
    peer: OwnedPeer,
}

fn pair(model: LinkModel) -> Pair {
    pair_with(model, ReadLimits::default())
}

fn pair_with(model: LinkModel, limits: ReadLimits) -> Pair {
    let mut cluster = TestCluster::new(Wire::simulated(1, model));
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, router(limits), PoolConfig::default()));
    let peer = a.peer(&b, PeerConfig::default());
    Pair { cluster, a, b, peer }
}

/// Makes `count` requests at once, each of which must get a reply of a mebibyte. Returns the time that all took.
async fn all_at_once(peer: &Peer, count: usize, channel: Channel, len: usize) -> Duration {
    let (began, mut asking) = (Instant::now(), JoinSet::new());
    for _ in 0..count {
        let peer = peer.clone();
        asking.spawn(async move {
            let reply = peer.request(channel, &BODY[..len], LONG).await;
            reply.map(|reply| reply.body.len()).map_err(|error| error.to_string())
        });
    }
    let failed: Vec<_> = asking.join_all().await.into_iter().filter(|reply| *reply != Ok(MIB)).collect();
    assert!(failed.is_empty(), "{} of {count} failed, such as {:?}", failed.len(), failed[0]);
    began.elapsed()
}

/// A message of each priority, a short and a long request and a short call. Returns the time that all took.
async fn one_of_each(peer: &Peer, with_call: bool) -> Duration {
    let began = Instant::now();
    let all = async {
        for priority in Priority::ALL {
            let message = Message::new(ECHO, &BODY[..10_000]).with_priority(priority);
            let outcome = peer.send(message).await.unwrap().await;
            assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
        }
        for len in [64, 10_000] {
            assert_eq!(peer.request(ECHO, &BODY[..len], LONG).await.unwrap().body.len(), len);
        }
        if with_call {
            let mut stream = peer.open_stream(ECHO, LONG).await.unwrap();
            stream.write_all(b"x").await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), b'x');
        }
    };
    tokio::time::timeout(LONG, all).await.expect("it is stuck");
    began.elapsed()
}

/// The time that the path needs for so many mebibytes in one direction.
fn on_the_wire(mebibytes: usize, mbit_per_s: u64) -> Duration {
    Duration::from_secs_f64((mebibytes * MIB) as f64 / (mbit_per_s * 125_000) as f64)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn two_hundred_echoes_of_a_mebibyte_keep_both_directions_busy() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let took = all_at_once(&pair.peer, 200, ECHO, MIB).await;
    assert!(took.mul_f64(0.8) <= on_the_wire(200, 1_000), "{took:?}");
}

#[tokio::test]
async fn two_hundred_echoes_of_a_mebibyte_all_succeed_on_loopback() {
    let mut cluster = TestCluster::new(Wire::Loopback);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, router(ReadLimits::default()), PoolConfig::default()));
    let peer = a.peer(&b, PeerConfig::default());
    tokio::time::timeout(ms(60_000), all_at_once(&peer, 200, ECHO, MIB)).await.expect("it is stuck");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn forty_echoes_of_a_mebibyte_get_over_two_megabytes_a_second() {
    let pair = pair(path(16, ms(5), ms(50)));
    let took = all_at_once(&pair.peer, 40, ECHO, MIB).await;
    assert!(took < 2 * on_the_wire(40, 16), "{took:?}");
}

/// The receiver has room for 31 at a time, so there are three rounds.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn long_requests_wait_for_slow_handlers_and_messages_do_not() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let message = async {
        tokio::time::sleep(ms(2_000)).await;
        let ticket = pair.peer.send(Message::new(ECHO, &BODY[..])).await.unwrap();
        tokio::time::timeout(ms(100), ticket).await
    };
    let (took, outcome) = tokio::join!(all_at_once(&pair.peer, 64, SLOW, MIB), message);
    assert!(took < 3 * ms(11_000) + ms(1_000), "{took:?}");
    assert!(matches!(outcome, Ok(Outcome::Delivered { .. })), "{outcome:?}");
    assert_eq!(pair.b.router.stats().violations, 0);
}

#[tokio::test(start_paused = true)]
async fn a_thousand_short_requests_get_their_long_replies() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let count = sized(100, 1_000);
    let took = all_at_once(&pair.peer, count, FETCH, 8).await;
    assert!(took.mul_f64(0.8) <= on_the_wire(count, 1_000), "{took:?}");
}

/// A client's connection has the credit of one stream for all of them.
#[tokio::test(start_paused = true)]
async fn long_requests_of_a_client_wait_for_slow_handlers() {
    let mut pair = pair_with(path(1_000, ms(1), ms(5)), ReadLimits::default().with_bytes_max(4 * MIB, 256 * MIB));
    let credentials = pair.cluster.client_credentials("app");
    let (transport, spawner) = pair.cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: std::sync::Arc::new(SystemResolver), seed: 1 };
    let config = ConnectionConfig::new([pair.b.addr.to_string()]);
    let manager = ConnectionManager::start_on(host, &credentials, config).await.unwrap();
    let connection = manager.get_connection().await.unwrap();
    let lens = [5 * MIB, 100_000, MIB - 100, 3 * MIB, 5_000, MIB].repeat(2);
    let asked = lens.iter().map(|len| connection.request(SLOW, vec![7; *len], LONG));
    let replies = futures_util::future::join_all(asked).await;
    assert_eq!(replies.into_iter().map(|reply| reply.unwrap().body.len()).collect::<Vec<_>>(), lens);
}

/// The requests fill their sender's share, and each handler waits for a long reply from that sender.
#[tokio::test(start_paused = true)]
async fn a_handler_gets_long_replies_from_the_sender_of_its_request() {
    let pair = pair_with(path(1_000, ms(1), ms(5)), ReadLimits::default().with_bytes_max(2 * MIB, 256 * MIB));
    let back = pair.b.peer(&pair.a, PeerConfig::default());
    let fetch = request_fn(move |_: Context, _| {
        let back = Peer::clone(&back);
        async move { Ok(back.request(FETCH, "", LONG).await.map_or_else(|_| Bytes::new(), |reply| reply.body)) }
    });
    pair.b.router.on_request(BACK, fetch).unwrap();
    let took = all_at_once(&pair.peer, 8, BACK, MIB).await;
    assert!(took < ms(1_000), "{took:?}");
}

/// As in the body of a loop over `buffered` requests.
#[tokio::test(start_paused = true)]
async fn requests_that_are_not_polled_hold_up_no_other() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let mut neglected =
        futures_util::future::join_all((0..48).map(|_| pair.peer.request(ECHO, &BODY[..MIB - 100], LONG)));
    tokio::time::timeout(ms(5), &mut neglected).await.unwrap_err();
    let took = all_at_once(&pair.peer, 1, FETCH, 100_000).await;
    assert!(took < ms(1_000), "{took:?}");
}

/// The callers give up while their requests wait for room: they must not keep their streams until they have it.
#[tokio::test(start_paused = true)]
async fn requests_that_were_given_up_hold_no_stream() {
    let pair = pair_with(path(1_000, ms(1), ms(5)), ReadLimits::default().with_bytes_max(10_000, 256 * MIB));
    let given_up = async {
        for _ in 0..150 {
            pair.peer.request(ECHO, &BODY[..9_000], ms(20)).await.unwrap_err();
        }
        let ticket = pair.peer.send(Message::new(ECHO, "x")).await.unwrap();
        tokio::time::timeout(ms(100), ticket).await
    };
    let (reply, outcome) = tokio::join!(biased; pair.peer.request(SLOW, &BODY[..9_000], LONG), async {
        tokio::time::sleep(ms(100)).await;
        given_up.await
    });
    assert!(reply.is_ok() && matches!(outcome, Ok(Outcome::Delivered { .. })), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_open_calls_hold_up_no_message_and_no_request() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let mut opening = JoinSet::new();
    for _ in 0..10_000 {
        let peer = Peer::clone(&pair.peer);
        opening.spawn(async move {
            let mut stream = peer.open_stream(ECHO, ms(5_000)).await.unwrap();
            stream.write_all(b"x").await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), b'x');
            stream
        });
    }
    let mut open = opening.join_all().await;
    let refused = pair.peer.open_stream(ECHO, ms(100)).await.unwrap_err().to_string();
    assert!(refused.contains("10000 streams are open") && refused.contains("open_streams_max"), "{refused}");
    assert!(one_of_each(&pair.peer, false).await < ms(100));
    // Each of these needs the place of the one before.
    for _ in 0..300 {
        open.pop();
        open.push(pair.peer.open_stream(ECHO, ms(100)).await.unwrap());
        pair.peer.request(ECHO, &BODY[..5_000], ms(100)).await.unwrap();
    }
}

/// Their handlers have returned, but the streams are open until the caller lets go of them.
#[tokio::test(start_paused = true)]
async fn streams_that_their_caller_forgot_hold_up_nothing() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let mut forgotten = Vec::new();
    for _ in 0..300 {
        let mut stream = pair.peer.open_stream(ONCE, ms(5_000)).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        forgotten.push(stream);
    }
    assert!(one_of_each(&pair.peer, true).await < ms(100));
}

#[tokio::test(start_paused = true)]
async fn forty_streams_that_nobody_reads_hold_up_nothing() {
    let pair = pair(path(1_000, ms(1), ms(5)));
    let mut unread = Vec::new();
    for _ in 0..40 {
        unread.push(pair.peer.open_stream(ENDLESS, ms(5_000)).await.unwrap());
    }
    tokio::time::sleep(ms(2_000)).await;
    let back = pair.b.peer(&pair.a, PeerConfig::default());
    assert!(one_of_each(&pair.peer, true).await < ms(100));
    assert!(one_of_each(&back, true).await < ms(100));
}

/// Requests go first, and take the whole path for more than ten seconds.
#[tokio::test(start_paused = true)]
async fn a_message_that_waits_for_higher_priorities_is_not_taken_for_silent() {
    let pair = pair(path(8, ms(5), ms(50)));
    let ticket = pair.peer.send(Message::new(ECHO, &BODY[..]).with_priority(Priority::Low)).await.unwrap();
    tokio::time::sleep(ms(300)).await;
    all_at_once(&pair.peer, 14, ECHO, MIB).await;
    let outcome = ticket.await;
    assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
}

#[tokio::test(start_paused = true)]
async fn senders_that_announce_much_and_trickle_slow_no_other() {
    const REQUEST: u16 = 70;
    let mut pair = pair(path(1_000, ms(1), ms(5)));
    all_at_once(&pair.peer, 8, ECHO, MIB).await;
    let calm = all_at_once(&pair.peer, 8, ECHO, MIB).await;
    let mut tricklers = Vec::new();
    for name in ["c", "d", "e", "f", "g", "h", "i", "j", "k"] {
        let node = pair.cluster.node(name, Router::new(), PoolConfig::default());
        let link = node.pool.get_or_create(pair.b.name(), pair.b.addr).await.unwrap();
        let mut stream = link.open_bi().await.unwrap();
        stream.write_all(&envelope::header(REQUEST, MESSAGE_LEN_MAX)).await.unwrap();
        tricklers.push((node, stream));
    }
    tokio::time::sleep(ms(100)).await;
    let trickle = async {
        loop {
            for (_, stream) in &mut tricklers {
                stream.write_u8(0).await.unwrap();
            }
            tokio::time::sleep(ms(1_000)).await;
        }
    };
    let beside = tokio::select! {
        biased;
        () = trickle => unreachable!("it goes on"),
        took = all_at_once(&pair.peer, 8, ECHO, MIB) => took,
    };
    assert!(beside <= calm.mul_f64(1.1), "{beside:?} instead of {calm:?}");
}

/// The parts that have arrived fill the memory for all senders, so none could be completed within it.
#[tokio::test(start_paused = true)]
async fn half_read_requests_do_not_wait_for_each_other() {
    let mut pair = pair_with(path(100, ms(1), ms(5)), ReadLimits::default().with_bytes_max(32 * MIB, MIB));
    let nodes = ["c", "d", "e", "f"].map(|name| pair.cluster.node(name, Router::new(), PoolConfig::default()));
    let peers = nodes.each_ref().map(|node| node.peer(&pair.b, PeerConfig::default()));
    let took = futures_util::future::join_all(peers.iter().map(|peer| all_at_once(peer, 2, ECHO, MIB))).await;
    assert!(took.iter().all(|took| *took < ms(3_000)), "{took:?}");
}
