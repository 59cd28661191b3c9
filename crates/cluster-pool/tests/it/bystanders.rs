//! A caller does not pay for the load of others, nor for a condition that has passed.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::identity::Validity;
use cluster_pool::router::ReadLimits;
use cluster_pool::{Authority, Channel, ConnectionPool, Peer, PeerConfig, PoolConfig, QuicConfig, Router, request_fn};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use tokio::task::JoinSet;
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);
const ECHO: Channel = Channel(1);
const WORK: Channel = Channel(2);

fn echoing(limits: ReadLimits) -> Router {
    Router::builder().read_limits(limits).on_request(ECHO, request_fn(|_, body| async { Ok(body) })).build().unwrap()
}

/// All sizes but that of the tenth's requests are a 64th of the defaults.
#[tokio::test(start_paused = true)]
async fn nine_members_that_upload_to_a_slow_channel_leave_memory_for_a_tenth() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let router = echoing(ReadLimits::default().with_bytes_max(2 << 20, 4 << 20));
    let slow = request_fn(|_, _| async {
        sleep(S).await;
        Ok(Bytes::new())
    });
    router.on_request_limited(WORK, slow, 4).unwrap();
    let server = cluster.node("server", router, PoolConfig::default());
    let nodes = Vec::from_iter((0..10).map(|n| cluster.node(&format!("n{n}"), Router::new(), PoolConfig::default())));
    let peers = Vec::from_iter(nodes.iter().map(|node| node.peer(&server, PeerConfig::default())));
    let mut uploads = JoinSet::new();
    for peer in peers[..9].iter().cycle().take(9 * 40) {
        let peer = Peer::clone(peer);
        uploads.spawn(async move { peer.request(WORK, vec![0; 16 << 10], 100 * S).await.unwrap() });
    }
    for _ in 0..10 {
        sleep(S / 2).await;
        peers[9].request(ECHO, vec![0; 5_000], S / 20).await.unwrap();
    }
    uploads.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_whose_pool_is_full_opens_no_breaker() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let mut narrow = PoolConfig::default();
    narrow.max_total = 1;
    narrow.max_per_peer = 1;
    let server = cluster.node("server", echoing(ReadLimits::default()), narrow);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::default()));
    let lease = server.pool.get_or_create(a.name(), a.addr).await.unwrap();
    let peer = b.peer(&server, PeerConfig::default());
    let release = async {
        sleep(5 * S).await;
        drop(lease);
    };
    tokio::join!(peer.request(ECHO, "", 15 * S), release).0.unwrap();
}

fn start(authority: &Authority, name: &str, router: Router) -> ConnectionPool {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let credentials = authority.issue(&name.parse().unwrap(), Validity::days(now, 1)).unwrap();
    ConnectionPool::bind(([127, 0, 0, 1], 0).into(), &credentials, router, PoolConfig::default(), QuicConfig::default())
        .unwrap()
}

/// The server's clock jumps, which it cannot tell from a caller's clock that stood still.
#[tokio::test]
async fn a_caller_whose_clock_stood_still_is_believed_again_after_a_round_trip() {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let authority = Authority::generate("test".parse().unwrap(), now).unwrap();
    let router = echoing(ReadLimits::default());
    let jump = request_fn(|_, body| async {
        tokio::time::pause();
        tokio::time::advance(3 * S).await;
        tokio::time::resume();
        Ok(body)
    });
    router.on_request(WORK, jump).unwrap();
    let server = start(&authority, "server", router);
    let addr = server.local_addr();
    let call = async move {
        let pool = start(&authority, "caller", Router::new());
        let (peer, driver) =
            Peer::new(&pool, &Router::new(), "server".parse().unwrap(), addr, PeerConfig::new()).unwrap();
        let _driving = JoinSet::from_iter([driver.drive()]);
        peer.request(WORK, "", 30 * S).await.unwrap();
        for _ in 0..5 {
            let _may_pass_for_late = peer.request(ECHO, "", 2 * S).await;
        }
        peer.request(ECHO, "", 2 * S).await
    };
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::spawn_blocking(move || runtime().block_on(call)).await.unwrap().unwrap();
}
