//! Small requests that share a stream: each gets its own answer, whatever happens to the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::{OwnedPeer, PeerError};
use cluster_pool::{Channel, Fate, HandlerError, Peer, PeerConfig, Router, request_fn};
use cluster_transport::CloseCode;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;

use crate::node::{TIMEOUT, until};
use crate::speakers::{ECHO, Speaker, echo_router, in_time, pair};

/// Answers with as many zeroes as requested.
const LONG: Channel = Channel(9);
const SLOW: Channel = Channel(3);

/// A peer with a lane for requests, which opens with the third request at the latest.
async fn with_a_lane(a: &mut Speaker, b: &Speaker) -> OwnedPeer {
    let peer = a.peer(b);
    for _ in 0..4 {
        assert_eq!(peer.request(ECHO, "there?", TIMEOUT).await.unwrap().body, "there?");
    }
    peer
}

/// Streams that the requesting side has opened.
fn streams(b: &Speaker) -> u64 {
    b.node.pool.lease(&"a".parse().unwrap()).unwrap().streams().1
}

#[tokio::test]
async fn a_thousand_small_requests_share_one_stream_and_each_has_its_own_answer() {
    let (mut a, b) = pair(echo_router());
    let peer = with_a_lane(&mut a, &b).await;
    let before = streams(&b);
    let mut asking = JoinSet::new();
    for n in 0..200 {
        let peer = peer.clone();
        asking.spawn(async move {
            for round in 0..5 {
                let body = Bytes::from(format!("{n} {round}").repeat(n));
                assert_eq!(peer.request(ECHO, body.clone(), TIMEOUT).await.unwrap().body, body);
            }
        });
    }
    while let Some(ended) = asking.join_next().await {
        ended.unwrap();
    }
    assert_eq!(streams(&b) - before, 0, "none needed a stream of its own");
    assert_eq!(b.router.stats().requests, 1_004);
}

/// Long bodies have streams of their own in either direction, and so has the next request on a channel with long
/// answers.
#[tokio::test]
async fn long_requests_and_replies_get_their_own_streams() {
    let zeroes = request_fn(|_, body: Bytes| async move {
        let len: usize = std::str::from_utf8(&body).unwrap().parse().unwrap();
        Ok(Bytes::from(vec![0; len]))
    });
    let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, echo).on_request(LONG, zeroes).build().unwrap());
    let peer = with_a_lane(&mut a, &b).await;
    let before = streams(&b);
    // 16 KiB are the most that fit on the lane.
    for (len, own) in [(16 * 1024, 0), (16 * 1024 + 1, 0), (3 << 20, 1), (5, 2)] {
        let reply = peer.request(LONG, len.to_string(), TIMEOUT).await.unwrap();
        assert!(reply.body.len() == len && reply.body.iter().all(|byte| *byte == 0), "{len}");
        assert_eq!(streams(&b) - before, own, "{len}");
    }
    let body = Bytes::from(vec![7; 4 * 1024 + 1]);
    assert_eq!(peer.request(ECHO, body.clone(), TIMEOUT).await.unwrap().body, body);
    assert_eq!(streams(&b) - before, 3);
    assert_eq!(peer.request(ECHO, "short", TIMEOUT).await.unwrap().body, "short");
    assert_eq!(streams(&b) - before, 3);
}

/// Slow requests delay no others. When a request is given up, only that request is cancelled at the other side.
#[tokio::test]
async fn slow_requests_hold_up_nobody_and_are_given_up_alone() {
    let (open, left) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    struct Left(Arc<AtomicUsize>);
    impl Drop for Left {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    let slow = {
        let (open, left) = (Arc::clone(&open), Arc::clone(&left));
        request_fn(move |_, body| {
            let (open, guard) = (Arc::clone(&open), Left(Arc::clone(&left)));
            async move {
                let _guard = guard;
                open.acquire().await.unwrap().forget();
                Ok(body)
            }
        })
    };
    let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, echo).on_request(SLOW, slow).build().unwrap());
    b.router.cancel_on_drop(SLOW);
    let peer = with_a_lane(&mut a, &b).await;
    let ask = |n: u32| {
        let peer = peer.clone();
        async move { peer.request(SLOW, n.to_string(), TIMEOUT).await }
    };
    let mut asking = JoinSet::new();
    (0..10).for_each(|n| drop(asking.spawn(ask(n))));
    let given_up = asking.spawn(ask(10));
    until("all are begun", || b.router.stats().requests == 4 + 11).await;
    assert_eq!(peer.request(ECHO, "quick", TIMEOUT).await.unwrap().body, "quick");
    given_up.abort();
    until("it is dropped over there", || left.load(Ordering::SeqCst) == 1).await;
    assert_eq!(b.router.stats().cancelled, 1);
    let late = peer.request(SLOW, "late", Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(late, PeerError::Timeout { .. }) && late.fate() == Fate::MaybeDelivered, "{late}");
    open.add_permits(10);
    let mut answers = Vec::new();
    while let Some(ended) = asking.join_next().await {
        if let Ok(reply) = ended {
            answers.push(std::str::from_utf8(&reply.unwrap().body).unwrap().parse::<u32>().unwrap());
        }
    }
    answers.sort_unstable();
    assert_eq!(answers, (0..10).collect::<Vec<_>>());
}

/// As many requests as a lane accepts are in flight and then given up: the next ones are answered on it at once.
#[tokio::test]
async fn a_lane_full_of_requests_that_were_given_up_goes_on() {
    let never = request_fn(|_, _| std::future::pending());
    let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
    let router = Router::builder().on_request(ECHO, echo).on_request_limited(SLOW, never, 1_000).build().unwrap();
    let (mut a, b) = pair(router);
    let mut config = PeerConfig::default();
    config.requests_max = 1_000;
    let peer = a.peer_with(&b, config);
    for _ in 0..4 {
        peer.request(ECHO, "there?", TIMEOUT).await.unwrap();
    }
    let mut asking = JoinSet::new();
    for _ in 0..256 {
        let peer = peer.clone();
        asking.spawn(async move { peer.request(SLOW, "", TIMEOUT).await.is_ok() });
    }
    until("all are begun", || b.router.stats().requests == 4 + 256).await;
    asking.shutdown().await;
    let before = streams(&b);
    let soon = tokio::time::timeout(TIMEOUT / 2, peer.request(ECHO, "quick", TIMEOUT)).await;
    assert_eq!(soon.expect("it does not wait for their deadlines").unwrap().body, "quick");
    assert_eq!(streams(&b), before, "on the same lane");
    until("they are given up over there", || b.router.stats().cancelled == 256).await;
}

#[tokio::test]
async fn refusals_and_panics_on_a_lane_are_reported_as_on_a_stream() {
    let build = || {
        Router::builder()
            .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
            .on_request(Channel(4), request_fn(|_, _| async { Err(HandlerError::rejected("not the leader")) }))
            .on_request(Channel(5), request_fn(|_, _| async { Err(HandlerError::failed("the disk is full")) }))
            .on_request(Channel(6), request_fn(|_, _| async { panic!("planted") }))
            .on_request(Channel(7), request_fn(|_, _| std::future::pending()))
            .build()
            .unwrap()
    };
    let tell = async |peer: &Peer| {
        let mut told = Vec::new();
        for channel in [4, 5, 6, 7, 8] {
            let timeout = if channel == 7 { Duration::from_millis(50) } else { TIMEOUT };
            let error = peer.request(Channel(channel), "x", timeout).await.unwrap_err();
            told.push(format!("{error} [{:?}]", error.fate()));
        }
        told
    };
    // Too long for the lane: each has its own stream.
    let alone = async |peer: &Peer| {
        let mut told = Vec::new();
        for channel in [4, 5, 6, 7, 8] {
            let timeout = if channel == 7 { Duration::from_millis(50) } else { TIMEOUT };
            let error = peer.request(Channel(channel), vec![0; 5_000], timeout).await.unwrap_err();
            told.push(format!("{error} [{:?}]", error.fate()));
        }
        told
    };
    let (mut a, b) = pair(build());
    let peer = with_a_lane(&mut a, &b).await;
    let before = streams(&b);
    let on_lane = tell(&peer).await;
    assert_eq!(streams(&b), before, "they were asked on the lane");
    assert_eq!(on_lane, alone(&peer).await);
    assert_eq!(streams(&b), before + 5);
    assert_eq!(b.router.stats().panics, 2);
    assert_eq!(peer.request(ECHO, "still?", TIMEOUT).await.unwrap().body, "still?");
}

/// When a link ends, so does its lane: requests that were written may have been handled, and their callers stop
/// waiting.
#[tokio::test]
async fn a_lost_link_ends_what_is_asked_on_it_at_once() {
    let began = Arc::new(Notify::new());
    let never = {
        let began = Arc::clone(&began);
        request_fn(move |_, _| {
            began.notify_one();
            std::future::pending()
        })
    };
    let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, echo).on_request(SLOW, never).build().unwrap());
    let peer = with_a_lane(&mut a, &b).await;
    let mut asking = JoinSet::new();
    let asked = peer.clone();
    asking.spawn(async move { asked.request(SLOW, "x", Duration::from_secs(600)).await });
    in_time("it is begun", began.notified()).await;
    let lease = a.node.pool.lease(&b.node.name).unwrap();
    lease.close(CloseCode::RECONNECT);
    let error = in_time("it ends", asking.join_next()).await.unwrap().unwrap().unwrap_err();
    assert!(matches!(error, PeerError::LinkLost { .. }) && error.fate() == Fate::MaybeDelivered, "{error:?}");
    // The next link has its own lane.
    assert_eq!(peer.request(ECHO, "again", TIMEOUT).await.unwrap().body, "again");
}
