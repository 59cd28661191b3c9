//! Test nodes and servers return at their addresses, where their peers and clients find them.

use std::net::UdpSocket;
use std::time::Duration;

use cluster_pool::client::Retry;
use cluster_pool::{ConnectionConfig, ConnectionManager, PeerConfig, PoolConfig, Router, request_fn};
use cluster_testkit::links::{ECHO, Script, TestServer};
use cluster_testkit::{TestCluster, TestNet, Wire};
use cluster_types::Life;
use tokio::time::Instant;

const S: Duration = Duration::from_secs(1);

fn echo() -> Router {
    Router::builder().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).open_to_clients(ECHO).build().unwrap()
}

/// The life that answers.
async fn ask(client: &ConnectionManager) -> Option<Life> {
    let asked =
        client.execute_with_retry(Retry::Always, |node| async move { node.request(ECHO, "hello", 5 * S).await });
    asked.await.ok().map(|reply| reply.life)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_returns_at_its_address_on_every_wire() {
    let memory = Wire::memory();
    // The second cluster in memory shares the network of the first.
    for wire in [Wire::Loopback, Wire::Tcp, memory.clone(), memory] {
        let mut cluster = TestCluster::new(wire);
        let mut server = cluster.node("server", echo(), PoolConfig::new());
        let addr = server.addr;
        for (round, is_clean) in [false, false, true].into_iter().enumerate() {
            if is_clean {
                server.stop(5 * S).await;
            }
            server = cluster.restart(server.kill(&cluster), echo());
            assert_eq!(server.addr, addr, "{:?}", cluster.wire());
            let caller = cluster.node(&format!("caller-{round}"), Router::new(), PoolConfig::new());
            assert_eq!(caller.peer(&server, PeerConfig::new()).request(ECHO, "x", 5 * S).await.unwrap().body, "x");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_finds_its_server_again_however_it_ended() {
    let mut server = TestServer::start();
    let config = ConnectionConfig::new([server.addr().to_string()]);
    let client = ConnectionManager::start(&server.client("app"), config).await.unwrap();
    for end in ["stop", "kill", "none"] {
        let before = ask(&client).await.unwrap();
        match end {
            "stop" => assert!(server.stop().await),
            "kill" => server.kill(),
            _ => {}
        }
        server.act(Script::FailFirst(1));
        server.restart().unwrap();
        assert_ne!(ask(&client).await.expect(end), before);
        assert_eq!(server.requests(), 2, "{end}: the script stays, and the counts do not");
    }
}

#[tokio::test]
async fn a_taken_port_keeps_a_server_down_and_moves_a_node() {
    let mut server = TestServer::start();
    server.kill();
    let taken = UdpSocket::bind(server.addr()).unwrap();
    assert!(server.restart().is_err());
    drop(taken);
    server.restart().unwrap();

    let mut cluster = TestCluster::new(Wire::Loopback);
    let node = cluster.node("a", echo(), PoolConfig::new());
    let (addr, killed) = (node.addr, node.kill(&cluster));
    let _taken = UdpSocket::bind(addr).unwrap();
    assert_ne!(cluster.restart(killed, echo()).addr, addr);
}

#[tokio::test(start_paused = true)]
async fn a_client_on_a_test_net_outlasts_a_partition_and_a_restart() {
    let net = TestNet::new();
    let start = || net.start("db", |node| node.router(echo())).unwrap();
    let config = || ConnectionConfig::new(["db:7946"]);
    assert!(net.client("app", config()).await.is_err(), "no host has been started");
    let db = start();
    assert!(net.client("", config()).await.is_err());
    let client = net.client("app", config()).await.unwrap();
    let first = ask(&client).await.unwrap();

    net.partition(&["app"], &["db"]);
    assert_eq!(ask(&client).await, None);
    net.heal();
    assert_eq!(ask(&client).await, Some(first));

    net.kill("db");
    drop(db);
    let (db, began) = (start(), Instant::now());
    assert_ne!(ask(&client).await.unwrap(), first);
    assert!(began.elapsed() < S, "the old connection is reset, and does not time out");
    assert_eq!(db.members().len(), 1, "a client is not a member");
}
