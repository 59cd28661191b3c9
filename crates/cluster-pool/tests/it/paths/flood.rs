//! Floods of traffic: first packets from forged addresses, and a client that sends as much as it can.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::ClientHost;
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{Channel, ConnectionConfig, ConnectionManager, PeerConfig, PoolConfig, Router, request_fn};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::LinkClass;
use cluster_types::internal::envelope;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::Instant;

const ECHO: Channel = Channel(1);
const NEVER: Channel = Channel(2);

/// A thousand forged packets a second for five seconds, each from its own address. Members are not affected, and a new
/// node is connected within two seconds.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn invented_addresses_keep_nobody_out() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let Wire::Simulated(net, _) = cluster.wire().clone() else { unreachable!("simulated") };
    let echo = Router::builder().on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }));
    let mut node = |name, router| cluster.node(name, router, PoolConfig::default());
    let (victim, member, newcomer) =
        (node("victim", echo.build().unwrap()), node("member", Router::new()), node("newcomer", Router::new()));
    let peer = member.peer(&victim, PeerConfig::default());
    peer.request(ECHO, "x", Duration::from_secs(5)).await.unwrap();

    // Real dials produce the first packets, which are captured on their way.
    let stranger = cluster.client_credentials("stranger");
    let (transport, _tasks) = cluster.transport(&stranger);
    let catcher = Arc::new(net.bind(9_999, SocketAddr::from(([10, 9, 9, 9], 9))));
    let at = SocketAddr::from(([10, 9, 9, 9], 9));
    let mut first_packets = Vec::new();
    while first_packets.len() < 5_000 {
        tokio::select! {
            _ = transport.connect(at, LinkClass::Data) => unreachable!("nobody answers there"),
            (packet, _) = catcher.recv_from() => first_packets.push(packet),
        }
        // Later packets of the same dial are not needed.
        while let Ok(_rest) = tokio::time::timeout(Duration::from_millis(3), catcher.recv_from()).await {}
    }

    let victim_addr = victim.addr;
    let flood = async {
        for (number, packet) in first_packets.iter().enumerate() {
            let [high, low] = (number as u16).to_be_bytes();
            net.bind(10_000 + number, SocketAddr::from(([10, 77, high, low], 7))).send_to(packet, victim_addr);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let meanwhile = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        let _link = newcomer.pool.get_or_create(victim.name(), victim.addr).await.unwrap();
        let joined = began.elapsed();
        let mut slowest = Duration::ZERO;
        for _ in 0..200 {
            let began = Instant::now();
            peer.request(ECHO, "x", Duration::from_secs(5)).await.unwrap();
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        (joined, slowest)
    };
    let ((), (joined, slowest)) = tokio::join!(flood, meanwhile);
    assert!(joined <= Duration::from_secs(2), "a newcomer was in after {joined:?}");
    assert!(slowest <= Duration::from_millis(10), "a member's slowest request took {slowest:?}");
    assert_eq!(victim.pool.refused_handshakes(), 0);
}

/// One client, with as many connections as it may have, sends a hundred megabytes on each to a handler that never
/// answers. The memory that the node uses for it is bounded, and members are not affected.
#[tokio::test(start_paused = true)]
async fn a_flooding_client_fills_only_its_own_share_of_memory() {
    const CONNECTIONS: usize = 32;
    const MIB: u64 = 1 << 20;
    let mut cluster = TestCluster::new(Wire::simulated(2, LinkModel::lan()));
    let serving = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .on_request(NEVER, request_fn(|_, _| std::future::pending()))
        .open_to_clients(NEVER)
        .build()
        .unwrap();
    let (victim, member) = (
        cluster.node("victim", serving, PoolConfig::default()),
        cluster.node("member", Router::new(), PoolConfig::default()),
    );
    let peer = member.peer(&victim, PeerConfig::default());
    let greedy = cluster.client_credentials("greedy");
    let (mut connections, mut asking) = (Vec::new(), JoinSet::new());
    for seed in 0..CONNECTIONS {
        let (transport, spawner) = cluster.transport(&greedy);
        let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: seed as u64 };
        let config = ConnectionConfig::new([victim.addr.to_string()]);
        let manager = ConnectionManager::start_on(host, &greedy, config).await.unwrap();
        let connection = Arc::new(manager.get_connection().await.unwrap());
        for _ in 0..100 {
            let connection = Arc::clone(&connection);
            let body = Bytes::from_static(&[7; MIB as usize]);
            asking.spawn(async move { connection.request(NEVER, body, Duration::from_secs(60)).await.is_err() });
        }
        connections.push((manager, connection));
    }
    let sent = || connections.iter().map(|(_, connection)| connection.bytes().0).sum::<u64>();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let held = sent();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(sent() - held < MIB, "it goes on: {held} bytes, then {}", sent());
    // The client's share of messages that wait for their handlers, and the credit of one stream for each connection,
    // with the overhead of their packets.
    #[expect(clippy::print_stdout, reason = "the output is read from stdout")]
    let () = println!("held of a client that sends as much as it can: {:.1} MiB", held as f64 / MIB as f64);
    assert!(held <= 64 * MIB * 11 / 10, "{held} bytes are held of one client");
    let began = Instant::now();
    peer.request(ECHO, vec![7; 2 << 20], Duration::from_secs(5)).await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(500), "a member's long request took {:?}", began.elapsed());
}

/// A member announces forty requests of the greatest length and sends a byte of each every second. It also opens lanes
/// and resets them, and sends datagrams. In virtual time, this shows waiting for one another, not the cost in CPU.
#[tokio::test(start_paused = true)]
async fn a_member_that_trickles_resets_and_floods_slows_no_other() {
    const LANE: u16 = 64;
    const REQUEST: u16 = 70;
    let mut cluster = TestCluster::new(Wire::simulated(3, LinkModel::lan()));
    let echo = Router::builder().on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }));
    let victim = cluster.node("victim", echo.build().unwrap(), PoolConfig::default());
    let [member, hostile] = ["member", "hostile"].map(|name| cluster.node(name, Router::new(), PoolConfig::default()));
    let peer = member.peer(&victim, PeerConfig::default());
    let slowest_of_twelve_seconds = async || {
        let mut slowest = Duration::ZERO;
        for len in [64, 10_000].repeat(60) {
            let began = Instant::now();
            peer.request(ECHO, vec![7; len], Duration::from_secs(5)).await.unwrap();
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        slowest
    };
    let _with_the_dial = slowest_of_twelve_seconds().await;
    let calm = slowest_of_twelve_seconds().await;

    let link = hostile.pool.get_or_create(victim.name(), victim.addr).await.unwrap();
    let mut streams = Vec::new();
    for _ in 0..40 {
        let mut stream = link.open_bi().await.unwrap();
        stream.send.write_all(&envelope::header(REQUEST, cluster_pool::router::MESSAGE_LEN_MAX)).await.unwrap();
        streams.push(stream);
    }
    let attack = async {
        for turn in (0..streams.len()).cycle() {
            streams[turn].send.write_u8(0).await.unwrap();
            (0..25).for_each(|_| link.send_datagram(Bytes::from_static(&[0xff; 100])).unwrap());
            let mut lane = link.open_bi().await.unwrap();
            lane.send.write_all(&[&envelope::header(LANE, 10)[..], &[9], &[0; 9]].concat()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    };
    let attacked = tokio::select! {
        biased;
        () = attack => unreachable!("it goes on"),
        slowest = slowest_of_twelve_seconds() => slowest,
    };
    #[expect(clippy::print_stdout, reason = "the output is read from stdout")]
    let () = println!("the slowest request of another member: {calm:?} before, {attacked:?} meanwhile");
    assert!(attacked <= calm + Duration::from_millis(2), "{attacked:?} instead of {calm:?}");
}
