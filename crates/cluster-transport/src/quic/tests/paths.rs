//! A link over a simulated path, in virtual time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_identity::{Authority, Validity};
use cluster_testkit::net::{Group, Latency, LinkModel, SimNet};
use cluster_testkit::play::Trace;
use cluster_types::Seed;
use futures_util::future::join_all;
use quinn::{ClientConfig, ConnectionId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::quic::connection::QuicConnection;
use crate::quic::packet_len::{DEFAULT_MAX, ETHERNET};
use crate::quic::{QuicConfig, QuicTransport};
use crate::transport::{Connection, LinkClass};

const UNIX_S: u64 = 1_795_000_000;
const DIALLER: usize = 0;
const ACCEPTOR: usize = 1;

struct Link {
    net: SimNet,
    ends: [Arc<dyn Connection>; 2],
    _transports: [QuicTransport; 2],
    _carrier: JoinSet<()>,
}

impl Link {
    /// A data link. Only the dialler knows a route.
    async fn open(model: LinkModel, route_mtu: Option<u32>, mtu_max: [u16; 2]) -> Self {
        let link = Self::dial(model, mtu_max, |a| a.common.config.client(&a.tls, LinkClass::Data, 0, route_mtu)).await;
        link.ends[ACCEPTOR].set_class(LinkClass::Data);
        link
    }

    /// A link that has been idle for long enough to find its packet length.
    async fn dial(model: LinkModel, mtu_max: [u16; 2], config: impl FnOnce(&QuicTransport) -> ClientConfig) -> Self {
        let net = SimNet::new(Seed::new(1), model, Trace::default());
        let mut carrier = JoinSet::new();
        carrier.spawn(net.clone().carry());
        let authority = Authority::generate("prod".parse().unwrap(), UNIX_S).unwrap();
        let [a, b] = [(DIALLER, "a"), (ACCEPTOR, "b")].map(|(host, name)| {
            let credentials = authority.issue(&name.parse().unwrap(), Validity::days(UNIX_S, 1)).unwrap();
            let config = QuicConfig {
                mtu_max: mtu_max[host],
                rng_seed: Some([host as u8; 32]),
                unix_time: Some(Arc::new(|| Duration::from_secs(UNIX_S))),
                ..QuicConfig::default()
            };
            let socket = Arc::new(net.bind(host, SocketAddr::from(([10, 0, host as u8, 1], 7_001))));
            QuicTransport::assemble(socket, None, Arc::new(quinn::TokioRuntime), config, &credentials).unwrap().0
        });
        let (dial, task) =
            crate::quic::Mover::of(|| a.endpoint.connect_with(config(&a), b.local_addr, "cluster.invalid").unwrap());
        let (dialled, accepted) = tokio::join!(dial, super::accept(&b));
        let dialled = QuicConnection::dialled((dialled.unwrap(), task), b.local_addr, Arc::clone(&a.common)).unwrap();
        sleep(Duration::from_secs(2)).await;
        Self { net, ends: [Arc::new(dialled), accepted], _transports: [a, b], _carrier: carrier }
    }

    /// Sends so many bytes there and back, and returns how long that took.
    async fn echo(&self, len: usize) -> Duration {
        let began = Instant::now();
        let ask = async {
            let (mut send, mut recv) = self.ends[DIALLER].open_bi().await.unwrap();
            send.write_all(&vec![7; len]).await.unwrap();
            send.shutdown().await.unwrap();
            assert_eq!(recv.read_to_end(&mut Vec::new()).await.unwrap(), len);
        };
        let answer = async {
            let (mut send, mut recv) = self.ends[ACCEPTOR].accept_bi().await.unwrap();
            let mut body = Vec::new();
            recv.read_to_end(&mut body).await.unwrap();
            send.write_all(&body).await.unwrap();
            send.shutdown().await.unwrap();
        };
        timeout(Duration::from_secs(60), async { tokio::join!(ask, answer) }).await.expect("an echo");
        began.elapsed()
    }
}

fn path(round_trip_ms: u64) -> LinkModel {
    LinkModel::lan().with_latency(Latency::Constant(Duration::from_millis(round_trip_ms / 2)))
}

#[tokio::test(start_paused = true)]
async fn neither_side_takes_overtaken_packets_for_lost() {
    for (from, to) in [(DIALLER, ACCEPTOR), (ACCEPTOR, DIALLER)] {
        // Packets are up to 20 ms late, which is less than half of this round trip.
        let link = Link::open(path(60), None, [DEFAULT_MAX; 2]).await;
        let _reordering = link.net.degrade(Group::of([from]), Group::of([to]), LinkModel { reorder: 0.05, ..path(60) });
        let took = [link.echo(500_000).await, link.echo(500_000).await];
        let stats = link.ends[from].path().unwrap();
        assert!(stats.lost * 200 < stats.sent, "side {from} has {stats:?} after {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn on_a_lossy_path_the_window_grows_only_while_it_is_used() {
    const AT_ONCE: usize = 4;
    const LEN: usize = 150_000;
    let link = Link::open(path(100).with_loss(0.01), None, [DEFAULT_MAX; 2]).await;
    let caller = async |_| {
        let mut largest = 0;
        for _ in 0..30 {
            link.echo(LEN).await;
            largest = largest.max(link.ends[DIALLER].path().unwrap().window as usize);
        }
        largest
    };
    let largest = join_all((0..AT_ONCE).map(caller)).await.into_iter().max().unwrap();
    // Twice what can be in flight, and a twentieth for headers. Cubic alone would stay far below one request.
    assert!((LEN..=2 * AT_ONCE * LEN * 21 / 20).contains(&largest), "a window of {largest} B");
}

#[tokio::test(start_paused = true)]
async fn the_first_long_request_waits_for_no_delayed_acknowledgement() {
    const ACK_DELAY: Duration = Duration::from_millis(25);
    for (route_mtu, len) in [(1_500, ETHERNET), (9_000, 8_952), (65_535, DEFAULT_MAX)] {
        let link = Link::open(LinkModel { mtu: len.into(), ..path(2) }, Some(route_mtu), [len; 2]).await;
        assert_eq!(link.ends[DIALLER].path().unwrap().mtu, len);
        let took = link.echo(40_000).await;
        assert!(took < ACK_DELAY, "{took:?} with packets of {len} B");
    }
}

#[tokio::test(start_paused = true)]
async fn packets_fit_a_path_or_a_peer_that_takes_less_than_the_route() {
    let mut found = Vec::new();
    for route_mtu in [9_000, 65_535] {
        for (mtu, peer_takes) in [(1_472, DEFAULT_MAX), (65_507, ETHERNET)] {
            let link = Link::open(LinkModel { mtu, ..path(2) }, Some(route_mtu), [DEFAULT_MAX, peer_takes]).await;
            found.push(link.ends[DIALLER].path().unwrap().mtu);
        }
    }
    // quinn's search ends when its next step, which is half of what is left, would be less than 20 B.
    assert!(found.iter().all(|len| (1_472 - 40..=1_472).contains(len)), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_control_link_sends_no_probes_for_longer_packets() {
    let link =
        Link::dial(path(2), [DEFAULT_MAX; 2], |a| a.common.config.client(&a.tls, LinkClass::Control, 0, None)).await;
    assert_eq!(link.ends.each_ref().map(|end| end.path().unwrap().mtu), [1_200; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_dialler_that_announces_nothing_gets_packets_for_ethernet() {
    let plain = |a: &QuicTransport| {
        let mut config = a.common.config.client(&a.tls, LinkClass::Data, 0, None);
        config.initial_dst_cid_provider(Arc::new(|| ConnectionId::new(&[7; 20])));
        config
    };
    let link = Link::dial(path(2), [DEFAULT_MAX; 2], plain).await;
    assert_eq!(link.ends[ACCEPTOR].path().unwrap().mtu, ETHERNET);
}
