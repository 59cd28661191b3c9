//! Compressed bodies: receivers get the original, and never more than they accept.

use bytes::Bytes;
use cluster_pool::peer::{Compression, OwnedPeer, PeerError};
use cluster_pool::router::ReadLimits;
use cluster_pool::{Message, Outcome, Request, Router, message_fn, request_fn};
use cluster_transport::LinkClass;
use tokio::sync::mpsc;

use crate::node::TIMEOUT;
use crate::speakers::{ECHO, Speaker, WORDS, in_time, outcome, pair, words};

const ALGORITHMS: [Compression; 2] = [Compression::Lz4, Compression::Zstd];

fn rows(count: usize) -> Bytes {
    (0..count).map(|n| format!("{n};eu-west-1;ready;no remarks\n")).collect::<String>().into()
}

/// Passes on messages, and echoes requests.
fn router(limits: ReadLimits) -> (Router, mpsc::Receiver<Bytes>) {
    let (told, heard) = mpsc::channel(10);
    let take = message_fn(move |_, message: cluster_pool::Received| {
        let taken = told.try_send(message.body);
        async move { taken.map_err(|e| cluster_pool::HandlerError::failed(e.to_string())) }
    });
    let echo = request_fn(|_, body: Bytes| async move { Ok(body) });
    let router = Router::builder().read_limits(limits).on_message(WORDS, take).on_request(ECHO, echo).build();
    (router.unwrap(), heard)
}

/// Two nodes that have exchanged hellos, so each knows what the other can read.
async fn acquainted(limits: ReadLimits) -> (Speaker, Speaker, OwnedPeer, mpsc::Receiver<Bytes>) {
    let (router, mut heard) = router(limits);
    let (mut a, b) = pair(router);
    let peer = a.peer(&b);
    assert!(matches!(outcome(peer.send(words("hello")).await.unwrap()).await, Outcome::Delivered { .. }));
    heard.recv().await.unwrap();
    (a, b, peer, heard)
}

#[tokio::test]
async fn long_bodies_are_short_on_their_way_in_both_directions() {
    let (a, b, peer, mut heard) = acquainted(ReadLimits::default()).await;
    let link = a.node.pool.current(LinkClass::Data, &b.node.name).expect("it was used just now");
    let moved = || link.bytes().0 + link.bytes().1;
    let rows = rows(30_000);
    for way in ALGORITHMS {
        let before = moved();
        let sent = peer.send(Message::new(WORDS, rows.clone()).with_compression(way)).await.unwrap();
        assert!(matches!(outcome(sent).await, Outcome::Delivered { .. }));
        assert!(in_time("the rows", heard.recv()).await.unwrap() == rows);
        let reply = peer.call(Request::new(ECHO, rows.clone(), TIMEOUT).with_compression(way)).await.unwrap();
        assert!(reply.body == rows);
        // Each body is transferred three times.
        let share = (moved() - before) as f64 / (3 * rows.len()) as f64;
        assert!(share < 0.3, "{way:?}: {share:.2} of {} bytes", 3 * rows.len());
    }
}

/// Bodies that fill a sender's whole room at the receiver, and longer ones: no request may wait for room that it holds
/// itself.
#[tokio::test]
async fn bodies_that_fill_the_per_sender_read_budget_get_through() {
    let (router, _heard) = router(ReadLimits::default().with_bytes_max(300_000, 1_000_000));
    let (mut a, b) = pair(router);
    let peer = a.peer(&b);
    let mut noise = cluster_types::Seed::new(1).stream();
    let noise: Bytes = (0..25_000).flat_map(|_| noise.next_u64().to_le_bytes()).collect::<Vec<u8>>().into();
    for way in ALGORITHMS {
        // One body does not shrink, the other shrinks but is longer than the whole room; many are sent at once.
        for body in [&noise, &rows(20_000)] {
            let ask = || async { peer.call(Request::new(ECHO, body.clone(), TIMEOUT).with_compression(way)).await };
            for reply in futures_util::future::join_all((0..8).map(|_| ask())).await {
                assert!(reply.unwrap().body == *body);
            }
        }
    }
}

#[tokio::test]
async fn a_body_that_would_exceed_the_length_limit_is_not_decompressed() {
    let (_a, _b, peer, mut heard) = acquainted(ReadLimits::default().with_message_len_max(100_000)).await;
    // A thousandth of this is sent.
    let bomb = Bytes::from(vec![0; 10_000_000]);
    for way in ALGORITHMS {
        let refused = outcome(peer.send(Message::new(WORDS, bomb.clone()).with_compression(way)).await.unwrap()).await;
        assert_eq!(refused.to_string(), "not handled: the receiver refused it: too large");
        let refused = peer.call(Request::new(ECHO, bomb.clone(), TIMEOUT).with_compression(way)).await.unwrap_err();
        assert!(matches!(refused, PeerError::Refused { .. }), "{refused}");
        // The next message is not affected.
        assert!(matches!(outcome(peer.send(words("next")).await.unwrap()).await, Outcome::Delivered { .. }));
        assert_eq!(in_time("the next", heard.recv()).await.unwrap(), "next");
    }
}

/// A message that is handed back is the one that was sent.
#[tokio::test]
async fn a_message_that_is_handed_back_is_as_it_was() {
    let (_a, _b, peer, _heard) = acquainted(ReadLimits::default()).await;
    peer.close();
    let message = Message::new(WORDS, rows(1_000)).with_compression(Compression::Lz4);
    assert_eq!(peer.send(message.clone()).await.unwrap_err().message, message);
}
