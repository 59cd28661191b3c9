//! Two peers play ping-pong while connections are closed at random, over every kind of transport. The ball is neither
//! lost nor duplicated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_pool::peer::PeerMetrics;
use cluster_pool::{Channel, Message, Outcome, Peer, PeerConfig, PoolConfig, Router, Ticket};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::{CloseCode, LinkClass};
use cluster_types::Seed;

const BALL: Channel = Channel(1);
const ROUNDS: u64 = 300;

/// The result of a game.
struct Played {
    closed: u64,
    metrics: [PeerMetrics; 2],
}

async fn play(wire: Wire, seed: u64) -> Played {
    let mut cluster = TestCluster::new(wire);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::default()));
    let (ping, pong) = (a.peer(&b, PeerConfig::default()), b.peer(&a, PeerConfig::default()));
    let rounds = Arc::new(AtomicU64::new(0));
    let back = pong.clone();
    b.spawn(async move {
        while let Some(ball) = back.receive().await {
            // The outcome is not awaited here. If both players waited for an outcome before they received the next
            // ball, they would wait for each other.
            drop(hit(&back, ball.body.to_vec()).await);
        }
    });
    let mut draws = Seed::new(seed).stream();
    let closes = Arc::new(AtomicU64::new(0));
    let (counted, mut moments) = (Arc::clone(&closes), Seed::new(seed).derive("moments", 0).stream());
    // Closes a link between two steps, for transports that take no time, and at random times, for those that do.
    let in_the_middle = || {
        if moments.below(8) == 0 {
            counted.fetch_add(u64::from(close_one(&a, &b)), Ordering::Relaxed);
        }
    };
    let game = serve_and_return(&ping, Arc::clone(&rounds), in_the_middle);
    tokio::pin!(game);
    loop {
        let pause = Duration::from_micros(500 + draws.below(40_000));
        tokio::select! {
            () = &mut game => break,
            () = tokio::time::sleep(pause) => {
                closes.fetch_add(u64::from(close_one(&a, &b)), Ordering::Relaxed);
            }
        }
    }
    assert_eq!(rounds.load(Ordering::Relaxed), ROUNDS);
    let metrics = [ping.metrics(), pong.metrics()];
    for node in [&a, &b] {
        assert!(node.stop(Duration::from_secs(5)).await, "nothing is in the way of its end");
    }
    Played { closed: closes.load(Ordering::Relaxed), metrics }
}

fn close_one(a: &TestNode, b: &TestNode) -> bool {
    let link = a.pool.current(LinkClass::Data, b.name());
    link.iter().for_each(|link| link.close(CloseCode::DONE));
    link.is_some()
}

async fn hit(peer: &Peer, ball: Vec<u8>) -> Ticket {
    peer.send(Message::new(BALL, ball)).await.expect("the game goes on")
}

async fn serve_and_return(peer: &Peer, rounds: Arc<AtomicU64>, mut in_the_middle: impl FnMut()) {
    for round in 0..ROUNDS {
        let ball = hit(peer, round.to_le_bytes().to_vec()).await;
        in_the_middle();
        let back = tokio::time::timeout(Duration::from_secs(30), peer.receive()).await.expect("it is not lost");
        assert_eq!(back.expect("the game goes on").body, round.to_le_bytes()[..], "it comes once");
        let outcome = ball.await;
        assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
        rounds.fetch_add(1, Ordering::Relaxed);
    }
}

fn check(played: &Played) {
    let Played { closed, metrics } = played;
    let [ping, pong] = metrics;
    assert!(*closed > 20, "a game that nobody disturbs shows nothing: {closed}");
    assert_eq!(ping.delivered, ROUNDS, "{ping:?}");
    assert!(ping.reconnects + pong.reconnects > 20, "{ping:?}");
    for metrics in metrics {
        assert_eq!(
            metrics.queued,
            metrics.ended() + metrics.in_flight as u64 + metrics.queue_len as u64,
            "{metrics:?}"
        );
        assert_eq!((metrics.expired, metrics.dropped, metrics.rejected), (0, 0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn ping_pong_in_memory() {
    check(&play(Wire::memory(), 1).await);
}

#[tokio::test]
async fn ping_pong_over_loopback() {
    check(&play(Wire::Loopback, 2).await);
}

#[tokio::test]
async fn ping_pong_over_tcp() {
    check(&play(Wire::Tcp, 2).await);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn ping_pong_over_the_simulated_network() {
    check(&play(Wire::simulated(3, LinkModel::lan()), 3).await);
    check(&play(Wire::simulated(4, LinkModel::lan().with_loss(0.1)), 4).await);
}
