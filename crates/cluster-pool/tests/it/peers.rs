//! Peers over loopback: messages arrive in order, or their sender knows that they may not have arrived.

mod alone;
mod reconnecting;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{NotSent, Overflow, PeerError, PeerState, Priority, RejectReason, Unknown};
use cluster_pool::router::StreamHandler;
use cluster_pool::{
    Channel, Context, Fate, HandlerError, Message, Outcome, Peer, PeerConfig, Received, Router, message_fn, request_fn,
};
use cluster_transport::{CloseCode, LinkClass};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use crate::node::{TIMEOUT, until};

use crate::speakers::{ECHO, WORDS, echo_router, in_time, outcome, pair, received, words};

#[tokio::test]
async fn messages_arrive_in_order_and_their_delivery_is_confirmed() {
    let (mut a, mut b) = pair(Router::new());
    let (to_b, from_a) = (a.peer(&b), b.peer(&a));
    let mut tickets = Vec::new();
    for n in 0..100 {
        tickets.push(to_b.send(words(&n.to_string())).await.unwrap());
    }
    for n in 0..100 {
        let message = received(&from_a).await;
        assert_eq!((message.channel, &message.body[..]), (WORDS, n.to_string().as_bytes()));
    }
    let life = to_b.life().unwrap();
    for ticket in tickets {
        assert_eq!(outcome(ticket).await, Outcome::Delivered { life });
    }
    // The inbound link also serves the way back.
    let back = from_a.send(words("thanks")).await.unwrap();
    assert_eq!(received(&to_b).await.body, "thanks");
    assert!(matches!(outcome(back).await, Outcome::Delivered { .. }));
    assert_eq!((a.node.data_links(), b.node.data_links()), (1, 1));
    let metrics = to_b.metrics();
    assert_eq!((metrics.queued, metrics.delivered, metrics.connects), (100, 100, 1));
    assert_eq!((metrics.send_latency.count(), metrics.queue_len, metrics.in_flight), (100, 0, 0));
}

#[tokio::test]
async fn a_message_is_delivered_when_the_application_has_taken_it_and_not_before() {
    let (mut a, mut b) = pair(Router::new());
    let (to_b, from_a) = (a.peer(&b), b.peer(&a));
    let mut ticket = to_b.send(words("well?")).await.unwrap();
    until("it has arrived", || b.router.stats().messages == 1).await;
    let untaken = tokio::time::timeout(Duration::from_millis(50), &mut ticket).await;
    assert!(untaken.is_err(), "nobody has taken it: {untaken:?}");
    received(&from_a).await;
    assert!(matches!(outcome(ticket).await, Outcome::Delivered { .. }));
}

#[tokio::test]
async fn a_request_is_answered_or_says_what_is_known_of_it() {
    let failing = request_fn(|_, _| async { Err(HandlerError::failed("the disk is full")) });
    let away = request_fn(|_, _| async { Err(HandlerError::rejected("not the leader")) });
    let router = Router::builder()
        .on_request(ECHO, request_fn(|_, body| async move { Ok(body) }))
        .on_request(Channel(3), failing)
        .on_request(Channel(4), away)
        .on_request(Channel(5), request_fn(|_, _| async { panic!("planted") }))
        .on_request(Channel(6), request_fn(|_, _| std::future::pending()))
        .build()
        .unwrap();
    let (mut a, b) = pair(router);
    let peer = a.peer(&b);
    let reply = peer.request(ECHO, "hello", TIMEOUT).await.unwrap();
    assert_eq!((reply.body, Some(reply.life)), (Bytes::from("hello"), peer.life()));

    let mut told = Vec::new();
    for channel in [3, 4, 5, 6, 7] {
        let timeout = if channel == 6 { Duration::from_millis(100) } else { TIMEOUT };
        let error = peer.request(Channel(channel), "x", timeout).await.unwrap_err();
        told.push(format!("{error} [{:?}]", error.fate()));
    }
    insta::assert_snapshot!(told.join("\n"));
    until("the one that nobody waited for is over", || b.router.stats().cancelled == 1).await;
    let stats = b.router.stats();
    assert_eq!((stats.requests, stats.refused, stats.panics), (5, 2, 1));
    // None of this harmed the link.
    assert_eq!(peer.request(ECHO, "still?", TIMEOUT).await.unwrap().body, "still?");
    assert_eq!(peer.metrics().connects, 1);
}

/// When a caller gives up a request, the other side cancels it: its handler is dropped.
#[tokio::test]
async fn cancelling_a_request_reaches_the_other_side() {
    struct Dropped(Arc<Notify>);
    impl Drop for Dropped {
        fn drop(&mut self) {
            self.0.notify_one();
        }
    }
    let (began, dropped) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let handler = {
        let (began, dropped) = (Arc::clone(&began), Arc::clone(&dropped));
        request_fn(move |_, _| {
            let (began, guard) = (Arc::clone(&began), Dropped(Arc::clone(&dropped)));
            async move {
                let _guard = guard;
                began.notify_one();
                std::future::pending().await
            }
        })
    };
    let (mut a, b) = pair(Router::builder().on_request(ECHO, handler).cancel_on_drop(ECHO).build().unwrap());
    let peer = a.peer(&b);
    let request = peer.request(ECHO, "never", TIMEOUT);
    tokio::select! {
        reply = request => panic!("answered: {reply:?}"),
        () = began.notified() => {}
    }
    in_time("the handler is dropped", dropped.notified()).await;
    assert_eq!(b.router.stats().cancelled, 1);
}

#[tokio::test]
async fn a_panic_or_refusal_of_a_handler_is_reported_and_the_lane_goes_on() {
    let (taken, mut seen) = mpsc::channel(10);
    let handler = message_fn(move |_, message: Received| {
        let taken = taken.clone();
        async move {
            match &message.body[..] {
                b"panic" => panic!("planted"),
                b"refuse" => Err(HandlerError::rejected("no")),
                _ => taken.send(message.body).await.map_err(|e| HandlerError::failed(e.to_string())),
            }
        }
    });
    let (mut a, b) = pair(Router::builder().on_message(WORDS, handler).build().unwrap());
    let peer = a.peer(&b);
    let mut outcomes = Vec::new();
    for text in ["one", "panic", "refuse", "two"] {
        outcomes.push(peer.send(words(text)).await.unwrap());
    }
    let nobody = peer.send(Message::new(Channel(9), "x")).await.unwrap();
    assert_eq!([seen.recv().await.unwrap(), seen.recv().await.unwrap()], ["one", "two"]);
    let mut ended = Vec::new();
    for ticket in outcomes {
        ended.push(outcome(ticket).await);
    }
    assert!(matches!(ended[0], Outcome::Delivered { .. }) && matches!(ended[3], Outcome::Delivered { .. }));
    assert_eq!(ended[1], Outcome::MaybeDelivered(Unknown::HandlerFailed));
    assert_eq!(ended[2], Outcome::NotSent(NotSent::Refused(CloseCode::REFUSED)));
    assert_eq!(outcome(nobody).await, Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED)));
}

/// An inbox that is not emptied holds up its lanes, but not requests.
#[tokio::test]
async fn a_receiver_that_stalls_holds_up_its_senders_and_nothing_else() {
    let (mut a, mut b) = pair(echo_router());
    let config = PeerConfig::default().with_queue(400, 4 << 20).with_overflow(Overflow::Refuse);
    let (to_b, from_a) = (a.peer_with(&b, config), b.peer(&a));
    let mut tickets = Vec::new();
    for n in 0..300 {
        tickets.push(to_b.send(words(&n.to_string())).await.unwrap());
    }
    until("the inbox is full", || b.router.stats().messages == 100).await;
    assert_eq!(to_b.request(ECHO, "you?", TIMEOUT).await.unwrap().body, "you?");
    let urgent = to_b.send(words("urgent").with_priority(Priority::High)).await.unwrap();
    until("the urgent one passes", || b.router.stats().messages == 101).await;
    assert_eq!(received(&from_a).await.body, "urgent");
    assert!(matches!(outcome(urgent).await, Outcome::Delivered { .. }));
    for n in 0..300 {
        assert_eq!(received(&from_a).await.body, n.to_string());
    }
    for ticket in tickets {
        assert!(matches!(outcome(ticket).await, Outcome::Delivered { .. }));
    }
}

/// With the default settings, a sender that is faster than the link waits, and nothing is dropped.
#[tokio::test]
async fn a_thousand_sent_in_a_row_are_a_thousand_delivered_in_order() {
    let seen = Arc::new(std::sync::Mutex::new(Vec::new()));
    let noted = Arc::clone(&seen);
    let note = message_fn(move |_, message| {
        noted.lock().unwrap().push(u32::from_le_bytes(message.body[..].try_into().unwrap()));
        async { Ok(()) }
    });
    let (mut a, b) = pair(Router::builder().on_message(WORDS, note).build().unwrap());
    let peer = a.peer(&b);
    let all = async {
        for number in 0..1_000u32 {
            // A caller that does not need the outcome need not wait for it.
            let _ended = peer.send(Message::new(WORDS, number.to_le_bytes().to_vec())).await.unwrap();
        }
        peer.flushed().await;
    };
    in_time("all have ended", all).await;
    assert_eq!(*seen.lock().unwrap(), (0..1_000).collect::<Vec<_>>());
    assert_eq!(peer.metrics().delivered, 1_000);
}

/// Reads everything, and sends it back in reverse.
#[derive(Debug)]
struct Backwards;

#[async_trait]
impl StreamHandler for Backwards {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut all = Vec::new();
        if stream.recv.read_to_end(&mut all).await.is_ok() {
            all.reverse();
            stream.send.write_all(&all).await.unwrap();
            stream.send.finish();
        }
    }
}

/// For any length: nothing, part of one round over its streams, exactly one round, and many. A transfer that is given
/// up is not mistaken for a complete one. Its connections close when they are no longer needed.
#[tokio::test]
async fn a_large_transfer_arrives_whole_in_both_directions() {
    let (mut a, b) = pair(Router::builder().on_stream(WORDS, Arc::new(Backwards)).build().unwrap());
    let peer = a.peer(&b);
    for len in [0, 1, 65_535, 65_536, 65_537, 32 * 65_536, 5_000_001] {
        let said: Vec<u8> = (0..len).map(|at: u32| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let mut stream = in_time("a stream", peer.open_bulk(WORDS, TIMEOUT)).await.unwrap();
        let (send, recv) = (&mut stream.send, &mut stream.recv);
        let mut heard = Vec::new();
        let write = async {
            send.write_all(&said).await.unwrap();
            send.finish();
        };
        let (read, ()) = in_time("the answer", async { tokio::join!(recv.read_to_end(&mut heard), write) }).await;
        read.unwrap();
        heard.reverse();
        assert!(heard == said, "{len} bytes, {} came back", heard.len());
    }
    let mut given_up = peer.open_bulk(WORDS, TIMEOUT).await.unwrap();
    given_up.send.write_all(&[7; 100_000]).await.unwrap();
    given_up.send.reset(CloseCode::CANCELLED);
    let read = in_time("an end", given_up.recv.read_to_end(&mut Vec::new())).await;
    assert!(read.is_err(), "nobody answers half of it");
    drop(given_up);
    until("their connections are closed", || a.node.pool.open_links(LinkClass::Bulk) == 0).await;
    assert_eq!((a.node.pool.open_links(LinkClass::Data), b.router.stats().panics), (1, 0));
}

#[tokio::test]
async fn a_queue_for_a_peer_that_is_not_there_is_bounded_and_everything_is_reported() {
    let (mut a, b) = pair(Router::new());
    let nowhere = "127.0.0.1:9".parse().unwrap();
    let name = b.node.name.clone();
    let config = PeerConfig::default().with_queue(3, 4 << 20).with_overflow(Overflow::DropOldest);
    let peer = a.peer_at(name.clone(), nowhere, config);
    let mut tickets = Vec::new();
    for n in 0..5 {
        tickets.push(peer.send(words(&n.to_string())).await.unwrap());
    }
    let late = tickets.split_off(2);
    for ticket in tickets {
        assert_eq!(outcome(ticket).await, Outcome::NotSent(NotSent::Dropped));
    }
    assert_eq!(peer.queue_size(), 3);
    let short = words("soon stale").with_priority(Priority::High).with_time_to_live(Duration::from_millis(20));
    assert_eq!(outcome(peer.send(short).await.unwrap()).await, Outcome::NotSent(NotSent::Expired));
    peer.close();
    for (n, ticket) in late.into_iter().enumerate() {
        let expected = if n == 0 { NotSent::Dropped } else { NotSent::Closed };
        assert_eq!(outcome(ticket).await, Outcome::NotSent(expected), "{n}");
    }
    let back = peer.send(words("too late")).await.unwrap_err();
    assert_eq!((back.reason, &back.message.body[..]), (RejectReason::Closed, &b"too late"[..]));
    assert!(matches!(peer.request(ECHO, "x", TIMEOUT).await, Err(PeerError::Closed { .. })));
    in_time("the driver ends", a.drivers.join_next()).await.unwrap().unwrap();

    let refusing = PeerConfig::default().with_queue(1, 4 << 20).with_overflow(Overflow::Refuse);
    let peer = a.peer_at(name, nowhere, refusing);
    let _first = peer.send(words("first")).await.unwrap();
    let back = peer.send(words("second")).await.unwrap_err();
    assert_eq!(
        back.to_string(),
        "the message to b was not accepted: the queue is full: 1 messages (69 bytes) are waiting"
    );
    assert_eq!(back.message.body, "second");
    let metrics = peer.metrics();
    assert_eq!((metrics.queued, metrics.rejected), (1, 1));
}

#[tokio::test]
async fn senders_wait_for_room_where_that_is_the_rule() {
    let (mut a, mut b) = pair(Router::new());
    let config = PeerConfig::default().with_queue(1, 4 << 20).with_overflow(Overflow::Wait);
    let (to_b, from_a) = (a.peer_with(&b, config), b.peer(&a));
    let mut senders = JoinSet::new();
    senders.spawn(async move {
        for n in 0..200 {
            drop(to_b.send(words(&n.to_string())).await.unwrap());
        }
        to_b
    });
    for n in 0..200 {
        assert_eq!(received(&from_a).await.body, n.to_string());
    }
    let to_b = in_time("the sender ends", senders.join_next()).await.unwrap().unwrap();
    assert!(to_b.try_send(words("room again")).is_ok());
}

#[tokio::test]
async fn an_invalid_peer_address_or_config_is_refused_at_once() {
    let (a, b) = pair(Router::new());
    let new = |addr: &str, config| {
        let made = Peer::new(&a.node.pool, &a.router, b.node.name.clone(), addr.parse().unwrap(), config);
        made.map(drop).unwrap_err().to_string()
    };
    let bad = |change: fn(&mut PeerConfig)| {
        let mut config = PeerConfig::default();
        change(&mut config);
        new("127.0.0.1:7000", config)
    };
    let told = [
        new("0.0.0.0:7000", PeerConfig::default()),
        new("127.0.0.1:0", PeerConfig::default()),
        new("[ff02::1]:7000", PeerConfig::default()),
        bad(|c| c.queue_len_max = 0),
        bad(|c| c.queue_bytes_max = 10),
        bad(|c| c.message_len_max = 0),
        bad(|c| c.requests_max = 0),
        bad(|c| c.queue_age_max = Duration::ZERO),
    ];
    insta::assert_snapshot!(told.join("\n"));
}

#[tokio::test]
async fn dropping_the_last_handle_or_the_driver_closes_the_peer() {
    let (mut a, b) = pair(Router::new());
    let peer = a.peer(&b);
    let other = peer.clone();
    let ticket = peer.send(words("x").with_priority(Priority::Low)).await.unwrap();
    drop(peer);
    assert_ne!(other.state(), PeerState::Closed);
    drop(other);
    in_time("the driver ends", a.drivers.join_next()).await.unwrap().unwrap();
    let ended = outcome(ticket).await;
    assert!(!matches!(ended, Outcome::Delivered { .. }), "nobody takes it: {ended}");

    let peer = a.peer(&b);
    let ticket = peer.send(words("x")).await.unwrap();
    a.drivers.abort_all();
    in_time("the driver ends", a.drivers.join_next()).await.unwrap().unwrap_err();
    outcome(ticket).await;
    assert_eq!(peer.state(), PeerState::Closed);
    assert_eq!(in_time("the end", peer.receive()).await, None);
}

/// The handler blocks its thread. By the time it ends, its caller has gone, and the next caller gets its own answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_blocks_past_its_deadline_answers_nobody() {
    let (release, held) = std::sync::mpsc::sync_channel(1);
    let held = std::sync::Mutex::new(held);
    let echo = request_fn(move |_, body: Bytes| {
        if body == "late" {
            held.lock().unwrap().recv().unwrap();
        }
        async move { Ok(body) }
    });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, echo).build().unwrap());
    let peer = a.peer(&b);
    let late = in_time("its deadline", peer.request(ECHO, "late", Duration::from_millis(200))).await.unwrap_err();
    assert!(matches!(late, PeerError::Timeout { .. }), "{late}");
    assert_eq!(late.fate(), Fate::MaybeDelivered);
    release.send(()).unwrap();
    let next = in_time("an answer", peer.request(ECHO, "next", TIMEOUT)).await.unwrap();
    assert_eq!(next.body, "next");
}
