//! Priorities, keys, channels and senders do not wait for each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Cluster, Message, OrderKey, Outcome, Priority, Request, message_fn, request_fn};
use cluster_testkit::StackWorld;
use cluster_testkit::net::{Bandwidth, LinkModel};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::rig::{Count, ECHO, Load, MS, OTHER, S, WORK, within, world, world_with};

fn take_messages_slowly(node: &Cluster) {
    let slow = message_fn(|_, _| async {
        sleep(5 * MS).await;
        Ok(())
    });
    node.router().on_message(WORK, slow).unwrap();
}

fn small() -> Message {
    Message::new(WORK, vec![0; 1_024]).with_priority(Priority::Low)
}

fn pass_a_backlog(to: usize) {
    let (mut world, nodes) = world();
    take_messages_slowly(&nodes[to]);
    let sender = nodes[0].clone();
    let name = nodes[to].node().clone();
    world.spawn_on(0, async move { while sender.send(&name, small()).await.is_ok() {} });
    world.run_for(S);
    let to = nodes[to].node();
    within(&mut world, 50 * MS, async {
        let urgent = Message::new(ECHO, vec![0; 16 << 10]).with_priority(Priority::High);
        assert!(matches!(nodes[0].send(to, urgent).await.unwrap().await, Outcome::Delivered { .. }));
        nodes[0].call(to, Request::new(ECHO, vec![0; 16 << 10], S).with_order_key(OrderKey::of(1))).await.unwrap();
    });
}

#[test]
fn a_backlog_of_one_priority_delays_no_other_and_no_key() {
    pass_a_backlog(1);
}

#[test]
fn a_backlog_to_the_node_itself_delays_no_other_priority_and_no_key() {
    pass_a_backlog(0);
}

#[test]
fn senders_that_never_wait_take_no_room_from_one_that_does() {
    let (mut world, [a, b, _]) = world_with(|config| config.peers.queue_bytes_max = 64 << 10);
    take_messages_slowly(&b);
    let peer = world.block_on(async { a.peer(b.node()) }).unwrap();
    world.spawn_on(0, async move {
        loop {
            while peer.try_send(small()).is_ok() {}
            sleep(MS).await;
        }
    });
    world.run_for(S);
    // Sixteen small ones make room for it in 80 ms.
    let large = Message::new(ECHO, vec![0; 16 << 10]).with_priority(Priority::Low);
    drop(within(&mut world, 100 * MS, a.send(b.node(), large)).unwrap());
}

#[test]
fn a_sender_is_woken_a_few_times_however_many_keys_wait() {
    const SENDERS: usize = 2_000;
    let (mut world, [a, b, _]) = world_with(|config| config.peers.queue_bytes_max = 16 << 10);
    let polls = Count::default();
    within(&mut world, 5 * S, async {
        let mut senders = JoinSet::new();
        for key in 0..SENDERS {
            let peer = a.peer(b.node()).unwrap();
            let message = Message::new(ECHO, vec![0; 1_000]).with_order_key(OrderKey::of(key));
            let mut send = Box::pin(async move { peer.send(message).await.unwrap().await });
            let polls = polls.clone();
            senders.spawn(std::future::poll_fn(move |cx| {
                polls.add();
                send.as_mut().poll(cx)
            }));
        }
        assert!(senders.join_all().await.iter().all(|outcome| matches!(outcome, Outcome::Delivered { .. })));
    });
    // To begin, when there is room, and for the outcome.
    assert!(polls.get() <= 3 * SENDERS, "{} polls", polls.get());
}

#[test]
fn a_sender_that_is_not_polled_loses_its_room() {
    let (mut world, [a, b, _]) = world_with(|config| config.peers.queue_len_max = 1);
    let send = |key| Box::pin(a.send(b.node(), Message::new(ECHO, "").with_order_key(OrderKey::of(key))));
    within(&mut world, 3 * S, async {
        drop(send(1).await.unwrap());
        let mut neglected = send(2);
        assert!(futures_util::FutureExt::now_or_never(&mut neglected).is_none());
        send(3).await.unwrap().await;
        neglected.await.unwrap().await;
    });
}

#[test]
fn at_twice_the_rate_of_their_path_keyed_replies_keep_arriving_in_time() {
    let (mut world, [a, b, _]) = world();
    let bandwidth = Bandwidth { bytes_per_s: 2_000_000, queue_bytes: 50_000 };
    world.set_link(LinkModel { bandwidth: Some(bandwidth), ..LinkModel::lan() });
    b.router().on_request(WORK, request_fn(|_, _| async { Ok(vec![0; 200_000].into()) })).unwrap();
    let call = async |number: u32| {
        sleep(number * 50 * MS).await;
        a.call(b.node(), Request::new(WORK, "", 5 * S).with_order_key(OrderKey::of(number))).await.is_ok()
    };
    let results = within(&mut world, 16 * S, join_all((0..200).map(call)));
    let answered = results[100..].iter().filter(|is_ok| **is_ok).count();
    assert!(answered >= 40, "{answered} of the 50 that fit into the last 5 s");
}

/// Has the first node ask the second, with a key for each request.
fn ask_with_keys(world: &mut StackWorld, count: usize) {
    for key in 0..count {
        let from = world.cluster(0).clone();
        let to = world.name(1).clone();
        let request = Request::new(WORK, "", 60 * S).with_order_key(OrderKey::of(key));
        world.spawn_on(0, async move { drop(from.call(&to, request).await) });
    }
}

#[test]
fn handlers_of_other_keys_run_while_a_long_reply_is_written() {
    let (mut world, [a, b, _]) = world();
    let bandwidth = Bandwidth { bytes_per_s: 1_000_000, queue_bytes: 50_000 };
    world.set_link(LinkModel { bandwidth: Some(bandwidth), ..LinkModel::lan() });
    b.router().on_request(WORK, request_fn(|_, _| async { Ok(vec![0; 4 << 20].into()) })).unwrap();
    let ended = Count::default();
    let counted = ended.clone();
    let work = message_fn(move |_, _| {
        let counted = counted.clone();
        async move {
            sleep(100 * MS).await;
            counted.add();
            Ok(())
        }
    });
    b.router().on_message(OTHER, work).unwrap();
    let tell = || a.send(b.node(), Message::new(OTHER, "").with_order_key(OrderKey::of("other")));
    drop(world.block_on(tell()).unwrap());
    ask_with_keys(&mut world, 1);
    world.run_until(300 * MS, |_| ended.get() == 1).expect("a running handler goes on");
    drop(world.block_on(tell()).unwrap());
    world.run_until(300 * MS, |_| ended.get() == 2).expect("a new one begins");
}

#[test]
fn the_handlers_of_a_caller_that_is_cut_off_release_their_lock() {
    let (mut world, [_a, b, c]) = world();
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    let locking = request_fn(move |_, _| {
        let lock = Arc::clone(&lock);
        async move {
            let _held = lock.lock().await;
            sleep(5 * MS).await;
            Ok(vec![0; 64 << 10].into())
        }
    });
    b.router().on_request(WORK, locking).unwrap();
    ask_with_keys(&mut world, 32);
    world.run_for(30 * MS);
    world.partition(&[0], &[1, 2]);
    within(&mut world, 300 * MS, c.request(b.node(), WORK, "", 30 * S)).unwrap();
}

/// They are more than is kept for a caller without a link.
#[test]
fn keyed_replies_that_are_ready_together_all_arrive() {
    let (mut world, [a, b, _]) = world();
    let fetch = request_fn(|_, _| async {
        sleep(S).await;
        Ok(vec![0; 1 << 20].into())
    });
    b.router().on_request(WORK, fetch).unwrap();
    let call = |key| a.call(b.node(), Request::new(WORK, "", 60 * S).with_order_key(OrderKey::of(key)));
    for reply in within(&mut world, 10 * S, join_all((0..40).map(call))) {
        assert_eq!(reply.unwrap().body.len(), 1 << 20);
    }
}

#[test]
fn a_node_that_serves_a_long_poll_may_upload_more_than_its_budget() {
    let (mut world, [a, b, c]) = world_with(|config| config.peers.request_bytes_max = 320_000);
    a.router().on_request(WORK, Count::default().answering_after(30 * S)).unwrap();
    b.router().on_request(WORK, Count::default().answering_after(1_500 * MS)).unwrap();
    let mut load = Load::default();
    world.block_on(async {
        load.add(&c, a.node(), &Bytes::new(), 1, Duration::ZERO, 60 * S);
        load.add(&a, b.node(), &vec![0; 10_000].into(), 100, Duration::ZERO, 60 * S);
    });
    assert_eq!(load.failures(&mut world).len(), 0);
}
