//! Links that are closed all the time to make room for others: the outcome of each request on them is certain.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::{Channel, Fate, PeerConfig, PoolConfig, Router, request_fn};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::LinkClass;
use outside_tools::first_of;
use tokio::task::JoinSet;

const ECHO: Channel = Channel(1);

const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn eviction_leaves_no_request_in_doubt() {
    for (seed, burst) in first_of(1, [(1, 1), (2, 5)]) {
        evictions(seed, burst).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
#[expect(clippy::print_stdout, reason = "the output is read from stdout")]
async fn a_million_requests_cross_evictions_and_none_is_in_doubt() {
    let (mut answered, mut evicted) = (0, 0);
    for seed in 0..25 {
        let counts = evictions(seed, 50).await;
        (answered, evicted) = (answered + counts.0, evicted + counts.1);
    }
    println!("{answered} were answered and the others not sent, while {evicted} links were evicted");
}

/// Each of four nodes has one place, and sends 200 bursts of requests to the three others in turn. Returns how many were
/// answered, and how many links were evicted.
async fn evictions(seed: u64, burst: u32) -> (u32, u64) {
    const REQUESTS: u32 = 200;
    let mut cluster = TestCluster::new(Wire::simulated(seed, LinkModel::lan().with_loss(0.01)));
    let echo = || Router::builder().on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) })).build();
    let room = PoolConfig::default().with_max_total(1);
    let nodes = ["a", "b", "c", "d"].map(|name| cluster.node(name, echo().unwrap(), room.clone()));
    let mut talking = JoinSet::new();
    for (from, node) in nodes.iter().enumerate() {
        let others = nodes.iter().enumerate().filter(|(to, _)| *to != from);
        let peers: Vec<_> = others
            .map(|(to, other)| {
                let mut config = PeerConfig::default().with_seed((from * 4 + to) as u64);
                // Releases the link at once, which makes room for the next.
                config.rest_after = Duration::from_millis(1);
                node.peer(other, config)
            })
            .collect();
        talking.spawn(async move {
            let mut answered = 0;
            for number in 0..REQUESTS {
                let peer = &peers[number as usize % peers.len()];
                let asked = (0..burst).map(|n| async move {
                    // Spread out, so that the link falls idle in between.
                    tokio::time::sleep(Duration::from_millis(u64::from(n % 5 * 6))).await;
                    peer.request(ECHO, number.to_le_bytes().to_vec(), TIMEOUT).await
                });
                for outcome in futures_util::future::join_all(asked).await {
                    match outcome {
                        Ok(reply) => answered += u32::from(reply.body[..] == number.to_le_bytes()),
                        Err(error) => assert_eq!(error.fate(), Fate::NotSent, "seed {seed}, {number}: {error:?}"),
                    }
                }
            }
            answered
        });
    }
    let answered: u32 = talking.join_all().await.into_iter().sum();
    let evicted: u64 = nodes.iter().map(|node| node.pool.stats().total.evictions).sum();
    assert!(answered >= REQUESTS * burst, "{answered} of {} were answered", 4 * REQUESTS * burst);
    assert!(evicted >= 100, "{evicted} links made room");
    tokio::time::sleep(Duration::from_secs(1)).await;
    for node in &nodes {
        assert!(node.pool.open_links(LinkClass::Data) <= 1, "{node:?} has more links than places");
    }
    (answered, evicted)
}

/// The first packet that a new process receives closes a connection that its predecessor was to accept. Quinn waits
/// forever for the end of that connection. The process still shuts down and leaves nothing behind.
#[tokio::test(start_paused = true)]
async fn a_process_whose_first_packet_received_is_a_close_shuts_down_cleanly() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let mut node = |name| cluster.node(name, Router::new(), PoolConfig::default());
    let (a, b) = (node("a"), node("b"));
    let (name, addr) = (b.name().clone(), b.addr);
    let killed = b.kill(&cluster);
    let (given_up, reborn) = tokio::join!(a.pool.get_or_create(&name, addr), async {
        // The dial is given up after five seconds. The process is back before that, between two packets of the dial.
        tokio::time::sleep(Duration::from_millis(4_900)).await;
        cluster.restart(killed, Router::new())
    });
    assert!(given_up.is_err(), "nobody was there");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(reborn.stop(Duration::from_secs(2)).await);
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(reborn.live_tasks(), 0, "something is left");
}
