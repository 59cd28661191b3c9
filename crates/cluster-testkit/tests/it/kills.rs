//! What the peers of a test node learn when it is killed.

use std::time::Duration;

use cluster_pool::transport::LinkClass;
use cluster_pool::{PeerConfig, PoolConfig, Router, request_fn};
use cluster_testkit::links::ECHO;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};

const S: Duration = Duration::from_secs(1);

/// Whether a peer still has its connection after a request to the killed node has failed.
async fn stays_connected(wire: Wire, is_stopped_first: bool) -> bool {
    let mut cluster = TestCluster::new(wire);
    let echo = Router::builder().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).build().unwrap();
    let server = cluster.node("server", echo, PoolConfig::new());
    let caller = cluster.node("caller", Router::new(), PoolConfig::new());
    let (peer, name) = (caller.peer(&server, PeerConfig::new()), server.name().clone());
    peer.request(ECHO, "x", 5 * S).await.unwrap();
    if is_stopped_first {
        assert!(server.stop(5 * S).await);
    }
    let _killed = server.kill(&cluster);
    assert!(peer.request(ECHO, "x", S / 10).await.is_err());
    caller.pool.current(LinkClass::Data, &name).is_some()
}

#[tokio::test]
async fn on_real_sockets_peers_are_told_only_if_the_node_is_stopped_first() {
    for wire in [Wire::Loopback, Wire::Tcp] {
        assert!(stays_connected(wire.clone(), false).await, "{wire:?}");
        assert!(!stays_connected(wire.clone(), true).await, "{wire:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_closes_connections_in_memory_and_not_on_the_simulated_network() {
    assert!(!stays_connected(Wire::memory(), false).await);
    assert!(stays_connected(Wire::simulated(0, LinkModel::lan()), false).await);
}
