//! What links achieve over slow, long, lossy or reordering paths, in virtual time.

mod credit;
mod ends;
mod flood;
mod lanes;
mod once;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{OwnedPeer, Priority};
use cluster_pool::router::StreamHandler;
use cluster_pool::{
    Channel, Context, Message, Outcome, Peer, PeerConfig, PoolConfig, QuicConfig, Router, message_fn, request_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::{Bandwidth, Latency, LinkModel};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::{Congestion, LinkClass};
use outside_tools::{first_of, sized};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

const ECHO: Channel = Channel(1);
const SINK: Channel = Channel(2);
const NEVER: Channel = Channel(3);
const HEARD: Channel = Channel(4);

/// Counts the bytes that it reads.
#[derive(Debug, Default)]
struct Sink(AtomicU64);

impl Sink {
    fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Accepts a stream and reads nothing.
#[derive(Debug)]
struct Never;

#[async_trait]
impl StreamHandler for Never {
    async fn handle_stream(&self, _context: &Context, _stream: LinkStream) {
        std::future::pending().await
    }
}

#[async_trait]
impl StreamHandler for Sink {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = stream.recv.read(&mut buffer).await {
            self.0.fetch_add(read as u64, Ordering::Relaxed);
        }
    }
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn path(mbit_per_s: u64, one_way: Duration, queue: Duration) -> LinkModel {
    let bytes_per_s = mbit_per_s * 125_000;
    let queue_bytes = (bytes_per_s as f64 * queue.as_secs_f64()) as u64;
    LinkModel {
        bandwidth: Some(Bandwidth { bytes_per_s, queue_bytes }),
        ..LinkModel::lan().with_latency(Latency::Constant(one_way))
    }
}

struct Pair {
    _cluster: TestCluster,
    a: TestNode,
    _b: TestNode,
    peer: OwnedPeer,
    sunk: Arc<Sink>,
}

fn pair(seed: u64, model: LinkModel, congestion: Congestion) -> Pair {
    let quic = QuicConfig { congestion, ..QuicConfig::default() };
    let mut cluster = TestCluster::new(Wire::simulated(seed, model)).with_quic(quic);
    let sunk = Arc::new(Sink::default());
    let serving = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .on_stream(SINK, Arc::clone(&sunk) as _)
        .on_stream(NEVER, Arc::new(Never))
        .on_message(HEARD, message_fn(|_, _| async { Ok(()) }))
        .build()
        .unwrap();
    let (a, b) =
        (cluster.node("a", Router::new(), PoolConfig::default()), cluster.node("b", serving, PoolConfig::default()));
    let peer = a.peer(&b, PeerConfig::default());
    Pair { _cluster: cluster, a, _b: b, peer, sunk }
}

/// Writes until it is dropped.
async fn pour(peer: &Peer, way: Way) {
    let opened = match way {
        Way::Stream => peer.open_stream(SINK, ms(5_000)).await,
        Way::Bulk => peer.open_bulk(SINK, ms(5_000)).await,
    };
    let mut stream = opened.unwrap();
    let chunk = vec![7; 256 * 1024];
    loop {
        stream.send.write_all(&chunk).await.unwrap();
    }
}

#[derive(Debug, Clone, Copy)]
enum Way {
    Stream,
    Bulk,
}

/// The 99th percentile of the latency of `requests` small requests, one every ten milliseconds, with high-priority
/// messages in between.
async fn slowest(peer: &Peer, requests: usize) -> Duration {
    let mut all = Vec::new();
    for _ in 0..requests {
        let began = Instant::now();
        peer.request(ECHO, vec![0; 64], ms(20_000)).await.unwrap();
        all.push(began.elapsed());
        let began = Instant::now();
        let sent = peer.send(Message::new(HEARD, vec![0; 64]).with_priority(Priority::High)).await.unwrap();
        assert!(matches!(sent.await, Outcome::Delivered { .. }));
        all.push(began.elapsed());
        tokio::time::sleep(ms(10)).await;
    }
    all.sort();
    all[(all.len() - 1) * 99 / 100]
}

/// Next to a transfer that uses the whole path, a small request waits only for the queue of the path, here five
/// milliseconds, and not for the transfer.
#[tokio::test(start_paused = true)]
async fn a_large_transfer_starves_no_small_request() {
    for (mbit_per_s, way) in
        first_of(2, [(100, Way::Stream), (100, Way::Bulk), (1_000, Way::Stream), (1_000, Way::Bulk)])
    {
        let pair = pair(1, path(mbit_per_s, ms(1), ms(5)), Congestion::Cubic);
        let alone = slowest(&pair.peer, 20).await;
        let beside = tokio::select! {
            () = pour(&pair.peer, way) => unreachable!("it goes on"),
            beside = async {
                tokio::time::sleep(ms(300)).await;
                slowest(&pair.peer, 50).await
            } => beside,
        };
        assert!(beside <= alone + ms(10), "{beside:?} beside {way:?} at {mbit_per_s} Mbit/s, {alone:?} alone");
        let rate = pair.sunk.bytes() / 1_100_000;
        assert!(rate * 10 >= mbit_per_s, "the transfer goes on meanwhile, at {rate} MB/s");
    }
}

/// The loss stands for another flow's burst. Cubic alone would stay below 1 MB/s for ten seconds.
#[tokio::test(start_paused = true)]
async fn a_transfer_on_a_long_path_recovers_from_an_early_loss() {
    let model = path(80, ms(100), ms(25));
    let pair = pair(1, model.clone(), Congestion::Cubic);
    let Wire::Simulated(net, _) = pair._cluster.wire() else { unreachable!("it is simulated") };
    let lose_early = async {
        while pair.sunk.bytes() == 0 {
            tokio::time::sleep(ms(10)).await;
        }
        net.set_model(model.clone().with_loss(0.2));
        tokio::time::sleep(ms(300)).await;
        net.set_model(model);
        tokio::time::sleep(ms(5_000)).await;
    };
    tokio::select! {
        biased;
        () = pour(&pair.peer, Way::Bulk) => unreachable!("it goes on"),
        () = lose_early => assert!(pair.sunk.bytes() > 10_000_000, "{} bytes", pair.sunk.bytes()),
    }
}

/// A stream that is not read uses up its own credit and no other stream's.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn eight_streams_that_nobody_reads_hold_up_nobody() {
    let pair = pair(2, path(1_000, ms(1), ms(5)), Congestion::Cubic);
    let mut stuck = Vec::new();
    for way in [Way::Stream; 8].into_iter().chain([Way::Bulk; 2]) {
        let opened = match way {
            Way::Stream => pair.peer.open_stream(NEVER, ms(5_000)).await,
            Way::Bulk => pair.peer.open_bulk(NEVER, ms(5_000)).await,
        };
        let mut stream = opened.unwrap();
        let full = tokio::time::timeout(ms(500), stream.send.write_all(&vec![7; 64 << 20])).await;
        assert!(full.is_err(), "nobody reads it");
        stuck.push(stream);
    }
    assert!(slowest(&pair.peer, 20).await <= ms(10));
    let _ = tokio::time::timeout(ms(500), pour(&pair.peer, Way::Stream)).await;
    assert!(pair.sunk.bytes() > 20_000_000, "another stream has {} bytes", pair.sunk.bytes());
}

/// The credit covers a whole round trip of 200 ms: eight megabytes are in flight at once.
#[tokio::test(start_paused = true)]
async fn a_large_transfer_fills_a_long_path() {
    let pair = pair(3, path(300, ms(100), ms(50)), Congestion::Cubic);
    let rate = rate_after(&pair, ms(4_000), ms(1_000)).await;
    assert!(rate >= 33.0, "{rate} of 37.5 MB/s");
}

/// Paths that lose packets for other reasons than a full queue, and paths that reorder them.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn there_is_a_setting_for_paths_that_lose_and_reorder() {
    let rate = async |model| rate_after(&pair(4, model, Congestion::Bbr), ms(2_000), ms(sized(200, 1_000))).await;
    let lossy = rate(path(1_000, ms(5), ms(20)).with_loss(0.01)).await;
    assert!(lossy >= 20.0, "{lossy} MB/s with one packet in a hundred lost");
    // How fast it starts depends on the seed: over nine seeds, 0.6 to 0.97 of the rate on the clean path. `cubic`
    // reaches a twentieth.
    let (mut reordered, mut clean) = (0.0, 0.0);
    for seed in 4..sized(5, 7) {
        let rate = async |model| rate_after(&pair(seed, model, Congestion::Bbr), ms(1_000), ms(500)).await;
        let usual = path(1_000, ms(10), ms(20));
        reordered += rate(LinkModel { reorder: 0.25, ..usual.clone() }).await;
        clean += rate(usual).await;
    }
    assert!(reordered >= 0.4 * clean, "{reordered} MB/s with a quarter of the packets overtaken, {clean} without");
}

/// The same paths of 125 MB/s with the default setting: at least half of the best that `bbr` reaches on each.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn by_default_losses_and_reordering_without_a_queue_do_not_stop_a_transfer() {
    let lossy = path(1_000, ms(5), ms(20)).with_loss(0.01);
    let reordering = LinkModel { reorder: 0.25, ..path(1_000, ms(10), ms(20)) };
    for (model, least) in first_of(1, [(lossy, 55.0), (reordering, 38.0)]) {
        let rate = rate_after(&pair(4, model.clone(), Congestion::default()), ms(2_000), ms(500)).await;
        assert!(rate >= least, "{rate} MB/s on {model:?}");
    }
}

/// Each packet carries the acknowledgement of the one before.
#[tokio::test(start_paused = true)]
async fn a_request_takes_one_packet_each_way() {
    let pair = pair(1, LinkModel::lan(), Congestion::default());
    let sent = |node: &TestNode| -> u64 {
        node.pool.links(LinkClass::Data).iter().filter_map(|link| link.path()).map(|path| path.sent).sum()
    };
    let mut counts = Vec::new();
    for _warm_then_counted in 0..2 {
        for _ in 0..200 {
            pair.peer.request(ECHO, vec![0; 64], ms(5_000)).await.unwrap();
        }
        counts.push(sent(&pair.a) + sent(&pair._b));
    }
    // A few more for heartbeats.
    assert!((400..=420).contains(&(counts[1] - counts[0])), "{counts:?}");
}

/// The rate of a large transfer in MB/s, measured after a warm-up.
async fn rate_after(pair: &Pair, warm: Duration, span: Duration) -> f64 {
    pair.peer.request(ECHO, "x", ms(5_000)).await.unwrap();
    tokio::select! {
        () = pour(&pair.peer, Way::Bulk) => unreachable!("it goes on"),
        rate = async {
            tokio::time::sleep(warm).await;
            let before = pair.sunk.bytes();
            tokio::time::sleep(span).await;
            (pair.sunk.bytes() - before) as f64 / span.as_secs_f64() / 1e6
        } => rate,
    }
}

/// A megabyte takes four seconds at 2 Mbit/s, and longer than that if its sender is stopped for five seconds. Both are
/// answered. The same holds for messages and replies.
#[tokio::test(start_paused = true)]
async fn a_slow_path_and_a_stopped_sender_are_no_reason_to_give_up() {
    for (mbit_per_s, stopped) in [(2, Duration::ZERO), (8, ms(5_000))] {
        let pair = pair(5, path(mbit_per_s, ms(5), ms(50)), Congestion::Cubic);
        pair.peer.request(ECHO, "x", ms(5_000)).await.unwrap();
        let body = vec![7; 1_000_000];
        let stop = async {
            tokio::time::sleep(ms(300)).await;
            if !stopped.is_zero() {
                pair.a.pause();
                tokio::time::sleep(stopped).await;
                pair.a.resume();
            }
        };
        let (reply, ()) = tokio::join!(pair.peer.request(ECHO, body.clone(), ms(60_000)), stop);
        assert!(reply.unwrap().body == body);
        let sent = pair.peer.send(Message::new(HEARD, body)).await.unwrap();
        assert!(matches!(sent.await, Outcome::Delivered { .. }));
    }
}
