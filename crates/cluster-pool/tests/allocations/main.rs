//! Counts how often small requests and short writes allocate memory. Allocations are counted per thread.

use std::net::SocketAddr;
use std::time::Duration;

use allocation_counter::AllocationInfo;
use bytes::Bytes;
use cluster_pool::identity::Validity;
use cluster_pool::link::LinkStream;
use cluster_pool::{
    Authority, Channel, ConnectionPool, Credentials, Peer, PeerConfig, PoolConfig, QuicConfig, Router, request_fn,
    stream_fn,
};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

const ECHO: Channel = Channel(1);
const TIMEOUT: Duration = Duration::from_secs(10);

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn node(credentials: &Credentials, router: &Router) -> (ConnectionPool, SocketAddr) {
    let any = ([127, 0, 0, 1], 0).into();
    let pool =
        ConnectionPool::bind(any, credentials, router.clone(), PoolConfig::default(), QuicConfig::default()).unwrap();
    let addr = pool.local_addr();
    (pool, addr)
}

/// Sends this many requests, 64 at a time.
async fn ask(peer: &Peer, requests: usize) {
    let mut asking = JoinSet::new();
    for _ in 0..64 {
        let peer = peer.clone();
        asking.spawn(async move {
            for _ in 0..requests / 64 {
                let body = Bytes::from_static(&[7; 64]);
                assert_eq!(peer.request(ECHO, body.clone(), TIMEOUT).await.unwrap().body, body);
            }
        });
    }
    asking.join_all().await;
}

const REQUESTS: usize = 12_800;

#[test]
fn a_small_request_takes_four_allocations_a_side_at_most() {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let authority = Authority::generate("test".parse().unwrap(), now).unwrap();
    let issue = |name: &str| authority.issue(&name.parse().unwrap(), Validity::days(now, 1)).unwrap();
    let (asking, answering) = (issue("a"), issue("b"));
    let (bound, addr) = std::sync::mpsc::sync_channel(1);
    let (done, over) = oneshot::channel::<()>();
    let server = std::thread::spawn(move || {
        let runtime = runtime();
        let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
        let router = Router::builder().on_request(ECHO, echo).build().unwrap();
        let _entered = runtime.enter();
        let (pool, addr) = node(&answering, &router);
        bound.send(addr).unwrap();
        let counted = allocation_counter::measure(|| drop(runtime.block_on(over)));
        drop(pool);
        counted
    });
    let runtime = runtime();
    let _entered = runtime.enter();
    let (pool, _) = node(&asking, &Router::new());
    let addr = addr.recv().unwrap();
    let (peer, driver) = Peer::new(&pool, &Router::new(), "b".parse().unwrap(), addr, PeerConfig::default()).unwrap();
    let mut drivers = JoinSet::new();
    drivers.spawn_on(driver.drive(), runtime.handle());
    runtime.block_on(ask(&peer, 640));
    let here = allocation_counter::measure(|| runtime.block_on(ask(&peer, REQUESTS)));
    done.send(()).unwrap();
    let there = server.join().unwrap();
    let each = |counted: AllocationInfo| counted.count_total as f64 / REQUESTS as f64;
    let (here, there) = (each(here), each(there));
    // The server's count includes its handshake and the warm-up requests.
    assert!(here <= 4.0 && there <= 4.0, "{here:.2} allocations where it is asked, {there:.2} where it is answered");
}

/// Each piece that quinn is given takes an allocation, and quinn searches all earlier pieces to send one.
#[test]
fn short_writes_are_joined_into_few_pieces() {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let _entered = runtime.enter();
    let count = stream_fn(|_, mut stream: LinkStream| async move {
        let len = tokio::io::copy(&mut stream.recv, &mut tokio::io::sink()).await.unwrap();
        stream.write_u64(len).await.unwrap();
        stream.send.finish();
    });
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let router = Router::builder().on_stream(ECHO, count).build().unwrap();
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, router.clone(), PoolConfig::default()));
    let peer = a.peer(&b, PeerConfig::default());
    for (writes, len) in [(13_000, 8), (130_000, 8), (30_000, 32)] {
        let mut stream = runtime.block_on(peer.open_stream(ECHO, TIMEOUT)).unwrap();
        let write = async {
            for _ in 0..writes {
                stream.write_all(&[7; 32][..len]).await.unwrap();
            }
            stream.send.finish();
            assert_eq!(stream.read_u64().await.unwrap(), writes * len as u64);
        };
        let counted = allocation_counter::measure(|| runtime.block_on(write)).count_total;
        // This counts both nodes, and the network's packets.
        assert!(counted <= writes / 3, "{counted} allocations for {writes} writes of {len} B");
    }
}
