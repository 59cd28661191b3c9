//! Order by key: one key's messages and requests stay in order, and keys do not wait for each other.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{
    Channel, Cluster, Fate, HandlerError, Message, MessageError, OrderKey, Outcome, Priority, Received, Request,
    TypedMessage, TypedRequest, message_fn, request_fn,
};
use cluster_pool::peer::PeerError;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::rig::{Count, ECHO, MS, OTHER, S, WORK, within, world, world_with};

/// Notes the first byte of each message and request, after a delay that would let later ones overtake.
fn record(node: &Cluster) -> Arc<Mutex<Vec<u8>>> {
    let log = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&log);
    let note = move |body: Bytes| {
        let log = Arc::clone(&shared);
        async move {
            tokio::time::sleep(u32::from(7 - body[0] % 7) * MS).await;
            log.lock().unwrap().push(body[0]);
            Ok(body)
        }
    };
    let of_requests = note.clone();
    node.router().on_request(OTHER, request_fn(move |_, body| of_requests(body))).unwrap();
    let of_messages = message_fn(move |_, it: Received| futures_util::TryFutureExt::map_ok(note(it.body), drop));
    node.router().on_message(WORK, of_messages).unwrap();
    log
}

#[test]
fn items_of_one_key_are_handled_once_and_in_order_whatever_they_are() {
    for (to, breaks_links) in [(1, false), (1, true), (0, false)] {
        let (mut world, nodes) = world();
        let log = record(&nodes[to]);
        let from = &nodes[0];
        let to = nodes[to].node();
        let key = OrderKey::of("actor");
        let send = async |number: u8| {
            tokio::time::sleep(u32::from(number) * MS).await;
            if breaks_links && number % 50 == 25 {
                from.close_links(to);
            }
            let body = vec![number; [1, 5_000, 9, 40_000, 1][usize::from(number % 5)]];
            if number.is_multiple_of(2) {
                let message = Message::new(WORK, body).with_priority(Priority::ALL[usize::from(number % 3)]);
                let outcome = from.send(to, message.with_order_key(key)).await.unwrap().await;
                return assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
            }
            match from.call(to, Request::new(OTHER, body.clone(), 10 * S).with_order_key(key)).await {
                Ok(reply) => assert_eq!(reply.body, body),
                Err(error) => assert!(breaks_links && error.fate() == Fate::MaybeDelivered, "{error}"),
            }
        };
        within(&mut world, 10 * S, join_all((0..200).map(send)));
        assert_eq!(*log.lock().unwrap(), Vec::from_iter(0..200));
    }
}

#[test]
fn a_handler_does_not_overtake_an_item_of_its_key_that_waits_to_be_queued() {
    let (mut world, [a, b, _]) = world_with(|config| config.peers.requests_max = 1);
    let log = record(&b);
    b.router().on_request(WORK, Count::default().answering_after(3 * S)).unwrap();
    let key = OrderKey::of("actor");
    let to = b.node().clone();
    let send = request_fn(move |context, body| {
        let to = to.clone();
        async move {
            Cluster::of(&context).unwrap().send(&to, Message::new(WORK, body).with_order_key(key)).await?.await;
            Ok(Bytes::new())
        }
    });
    a.router().on_request(WORK, send).unwrap();
    let call = |channel| a.call(b.node(), Request::new(channel, vec![1], 10 * S).with_order_key(key));
    let of_handler = a.request(a.node(), WORK, vec![2], 10 * S);
    within(&mut world, 5 * S, async { tokio::try_join!(biased; call(WORK), call(OTHER), of_handler) }).unwrap();
    assert_eq!(*log.lock().unwrap(), [1, 2]);
}

#[test]
fn a_key_with_a_full_queue_delays_no_other() {
    flood_one_key(0);
    flood_one_key(1);
}

#[test]
fn a_long_poll_with_a_key_is_no_stall() {
    let (mut world, [a, b, _]) = world();
    b.router().on_request(WORK, Count::default().answering_after(20 * S)).unwrap();
    let poll = a.call(b.node(), Request::new(WORK, "", 30 * S).with_order_key(OrderKey::of(1)));
    let health = async {
        tokio::time::sleep(15 * S).await;
        a.health().await
    };
    let (reply, health) = within(&mut world, 21 * S, async { tokio::join!(poll, health) });
    assert!(reply.is_ok() && health.stalls.is_empty(), "{health}");
}

fn flood_one_key(to: usize) {
    let (mut world, nodes) = world();
    let a = &nodes[0];
    let b = &nodes[to];
    b.router().on_message(WORK, message_fn(|_, _| std::future::pending())).unwrap();
    let queued = Count::default();
    let flood = async {
        loop {
            drop(a.send(b.node(), Message::new(WORK, "").with_order_key(OrderKey::of("busy"))).await.unwrap());
            queued.add();
        }
    };
    let others = async {
        tokio::time::sleep(S).await;
        a.call(b.node(), Request::new(ECHO, "", S).with_order_key(OrderKey::of("idle"))).await.unwrap();
        a.send(b.node(), Message::new(ECHO, "")).await.unwrap().await
    };
    let outcome = within(&mut world, S + 20 * MS, async {
        tokio::select! {
            biased;
            () = flood => unreachable!("it goes on"),
            outcome = others => outcome,
        }
    });
    assert_eq!((outcome, queued.get()), (Outcome::Delivered { life: b.life() }, 4_096));
}

#[test]
fn a_request_with_a_key_fails_as_any_other_and_is_not_begun_late() {
    let (mut world, [a, b, _]) = world();
    let begun = Count::default();
    b.router().on_request(WORK, begun.answering_after(2 * S)).unwrap();
    b.router().on_request(OTHER, request_fn(|_, _| async { Err(HandlerError::rejected("not mine")) })).unwrap();
    let call = async |(channel, timeout)| {
        a.call(b.node(), Request::new(channel, "", timeout).with_order_key(OrderKey::of(1))).await
    };
    let calls = [(WORK, 5 * S), (WORK, S), (OTHER, 5 * S), (Channel(999), 5 * S)];
    let results = within(&mut world, 3 * S, join_all(calls.map(call)));
    let [Ok(_), Err(MessageError::Peer(late)), Err(MessageError::Peer(rejected)), Err(unserved)] = &results[..] else {
        panic!("{results:?}");
    };
    assert!(matches!(late, PeerError::Timeout { .. }) && begun.get() == 1, "{late}");
    assert!(matches!(rejected, PeerError::Refused { code: CloseCode::REFUSED, words, .. } if words == "not mine"));
    assert!(unserved.to_string().contains("no handler for channel 999"), "{unserved}");
}

#[derive(Serialize, Deserialize)]
struct Counter(u8);

impl TypedMessage for Counter {
    const CHANNEL: Channel = WORK;

    fn order_key(&self) -> Option<OrderKey> {
        Some(OrderKey::of(self.0))
    }
}

impl TypedRequest for Counter {
    const CHANNEL: Channel = OTHER;
    type Reply = usize;

    fn order_key(&self) -> Option<OrderKey> {
        Some(OrderKey::of(self.0))
    }
}

#[test]
fn an_ask_sees_the_tell_before_it() {
    let (mut world, [a, b, _]) = world();
    let count = Count::default();
    let added = count.clone();
    let add = move |_, _: Counter| {
        let added = added.clone();
        async move {
            tokio::time::sleep(10 * MS).await;
            added.add();
            Ok(())
        }
    };
    b.router().on(add).unwrap();
    b.router().answer(move |_, _: Counter| std::future::ready(Ok(count.get()))).unwrap();
    within(&mut world, 5 * S, async {
        for round in 1..=20 {
            drop(a.tell(b.node(), &Counter(7)).await.unwrap());
            assert_eq!(a.ask(b.node(), &Counter(7), S).await.unwrap(), round);
        }
    });
}
