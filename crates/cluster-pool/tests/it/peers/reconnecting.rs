//! Peers whose links fail, end or are replaced.

use std::time::Duration;

use cluster_pool::peer::{NotSent, PeerError, PeerEvent, PeerState};
use cluster_pool::{Fate, Outcome, PeerConfig, Router};

use crate::node::{TIMEOUT, authority, credentials, until};
use crate::speakers::{ECHO, Speaker, echo_router, in_time, outcome, pair, received, words};

#[tokio::test]
async fn five_failures_open_the_breaker_and_a_link_from_the_peer_closes_it() {
    let (mut a, mut b) = pair(echo_router());
    let mut config = PeerConfig::default();
    config.backoff = cluster_failure::BackoffConfig::new(
        Duration::from_millis(1),
        Duration::from_millis(5),
        cluster_failure::Jitter::Equal,
    )
    .unwrap();
    // Another node answers there, so each attempt fails at once.
    let c = Speaker::new(&credentials(&authority("test"), "c"), Router::new());
    let peer = a.peer_at(b.node.name.clone(), c.node.addr, config);
    let mut events = peer.events();
    let error = peer.request(ECHO, "x", TIMEOUT).await.unwrap_err();
    let PeerError::BreakerOpen { failures, retry_in, .. } = &error else { panic!("{error}") };
    assert!(*failures == 5 && *retry_in > Duration::from_secs(29), "{error}");
    assert_eq!(error.fate(), Fate::NotSent);
    assert_eq!(peer.state(), PeerState::BreakerOpen);
    let report = peer.explain().to_string();
    assert!(report.contains("the breaker is open: next attempt in 30.0 s") || report.contains("in 29."), "{report}");
    assert!(report.contains("failed 5 times in a row, last because: "), "{report}");
    // Messages wait meanwhile.
    let waiting = peer.send(words("later")).await.unwrap();
    let from_a = b.peer(&a);
    assert_eq!(from_a.state(), PeerState::Idle);
    drop(from_a.send(words("I am here")).await.unwrap());
    assert_eq!(received(&peer).await.body, "I am here");
    assert_eq!(received(&from_a).await.body, "later");
    assert!(matches!(outcome(waiting).await, Outcome::Delivered { .. }));
    let mut breaker = Vec::new();
    while breaker.len() < 2 {
        if let Some(PeerEvent::Breaker { from, to }) = in_time("an event", events.next()).await {
            breaker.push((from, to));
        }
    }
    use cluster_failure::breaker::BreakerState::{Closed, Open};
    assert_eq!(breaker, [(Closed, Open), (Open, Closed)]);
    assert_eq!((peer.metrics().breaker_opened, peer.metrics().connect_failures), (1, 5));
}

/// The process on the other side is killed, and another one starts with its name, port and secret.
#[tokio::test]
async fn a_restart_of_the_other_side_is_reported_and_queued_messages_go_to_the_new_life() {
    let authority = authority("prod");
    let of_b = credentials(&authority, "b");
    let mut a = Speaker::new(&credentials(&authority, "a"), Router::new());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let first = of_b.clone();
    let b = runtime.spawn(async move { Speaker::new(&first, echo_router()) }).await.unwrap();
    let addr = b.node.addr;
    let peer = a.peer(&b);
    let mut events = peer.events();
    let before = peer.request(ECHO, "x", TIMEOUT).await.unwrap().life;
    runtime.shutdown_background();
    drop(b);
    until("the port is free again", || std::net::UdpSocket::bind(addr).is_ok()).await;
    let mut b = Speaker::at(&of_b, 2, addr, echo_router());
    let from_a = b.peer_at("a".parse().unwrap(), a.node.addr, PeerConfig::default());
    let ticket = peer.send(words("are you there?")).await.unwrap();
    let mut ended = std::pin::pin!(outcome(ticket));
    let ended = tokio::select! {
        ended = &mut ended => ended,
        // Its end was noticed before the message was sent: the new life gets it, and has to take it.
        _taken = received(&from_a) => ended.await,
    };
    // Whatever happened to that message, the next one arrives.
    let ticket = peer.send(words("and now?")).await.unwrap();
    while received(&from_a).await.body != "and now?" {}
    let Outcome::Delivered { life: after } = outcome(ticket).await else { panic!("after {ended}") };
    assert!(after > before);
    let restarted = async {
        loop {
            if let Some(PeerEvent::Restarted { from, to }) = events.next().await {
                return (from, to);
            }
        }
    };
    assert_eq!(in_time("the restart is told", restarted).await, (before, after));
}

#[tokio::test]
async fn reconnecting_gives_a_fresh_link_and_loses_nothing_that_waits() {
    let (mut a, mut b) = pair(Router::new());
    let (to_b, from_a) = (a.peer(&b), b.peer(&a));
    drop(to_b.send(words("one")).await.unwrap());
    received(&from_a).await;
    let first = a.node.pool.lease(&b.node.name).unwrap().id();
    to_b.reconnect();
    let ticket = to_b.send(words("two")).await.unwrap();
    assert_eq!(received(&from_a).await.body, "two");
    assert!(matches!(outcome(ticket).await, Outcome::Delivered { .. }));
    assert_ne!(a.node.pool.lease(&b.node.name).unwrap().id(), first);
    assert_eq!(to_b.metrics().reconnects, 1);
}

/// A drain is announced on the lanes: their senders stop, messages in flight are taken, and the close does not have to
/// wait.
#[tokio::test]
async fn a_drain_ends_lanes_in_order() {
    let (mut a, mut b) = pair(Router::new());
    let (to_b, from_a) = (a.peer(&b), b.peer(&a));
    let first = to_b.send(words("one")).await.unwrap();
    until("it has arrived", || b.router.stats().messages == 1).await;
    b.node.pool.drain();
    // A node that is draining still takes messages in flight.
    assert_eq!(received(&from_a).await.body, "one");
    assert!(matches!(outcome(first).await, Outcome::Delivered { .. }));
    assert!(b.node.pool.close(TIMEOUT).await, "nothing was in the way");
    let waiting = to_b.send(words("two")).await.unwrap();
    to_b.close();
    assert_eq!(outcome(waiting).await, Outcome::NotSent(NotSent::Closed));
}

/// The receiver's lane must not see the link as dead while the connection is open. It would reset its stream, and the
/// sender would give its messages up. That takes a thread that is preempted at the right moment, hence the rounds.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_receiver_that_reconnects_loses_no_message() {
    let (handled, mut count) = tokio::sync::watch::channel(0_usize);
    let take = cluster_pool::message_fn(move |_, _| {
        handled.send_modify(|count| *count += 1);
        async {
            tokio::task::yield_now().await;
            Ok(())
        }
    });
    let (mut a, mut b) = pair(Router::builder().on_message(crate::speakers::WORDS, take).build().unwrap());
    let mut config = PeerConfig::default();
    config.backoff = cluster_failure::BackoffConfig::new(
        Duration::from_millis(1),
        Duration::from_millis(5),
        cluster_failure::Jitter::Equal,
    )
    .unwrap();
    let sender = a.peer_with(&b, config);
    let receiver = b.peer(&a);
    for round in 0..outside_tools::sized(60, 400) {
        let mut tickets = Vec::new();
        for _ in 0..150 {
            tickets.push(sender.send(words("x")).await.unwrap());
        }
        in_time("a message", count.wait_for(|count| *count > 150 * round)).await.map(drop).unwrap();
        receiver.reconnect();
        for ticket in tickets {
            let outcome = outcome(ticket).await;
            assert!(matches!(outcome, Outcome::Delivered { .. }), "round {round}: {outcome}");
        }
        assert_eq!(*count.borrow(), 150 * (round + 1));
    }
}
