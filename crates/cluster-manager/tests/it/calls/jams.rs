//! Ordinary ways to call that must never stop a cluster with default settings.

use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::peer::NotSent;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{Cluster, Context, Message, Outcome, Received, message_fn};
use futures_util::StreamExt;
use futures_util::future::join_all;

use super::rig::{Count, ECHO, Load, MS, OTHER, S, WORK, forward_in_a_ring, hiccup, within, world, world_with};

#[test]
fn forwarded_requests_all_succeed_after_a_hiccup() {
    for from_a_task in [false, true] {
        let (mut world, nodes) = world();
        forward_in_a_ring(&nodes, from_a_task);
        let load = Load::in_a_ring(&mut world, &nodes, vec![1], 500, 20 * MS);
        world.run_for(2 * S);
        hiccup(&mut world, 1_500 * MS);
        assert_eq!(load.failures(&mut world).len(), 0);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_burst_that_is_forwarded_eight_times_succeeds() {
    for (from_a_task, len) in [(false, 1), (true, 1), (false, 5_000), (true, 5_000)] {
        let (mut world, nodes) = world();
        forward_in_a_ring(&nodes, from_a_task);
        let failures = Load::in_a_ring(&mut world, &nodes, vec![8; len], 200, Duration::ZERO).failures(&mut world);
        assert_eq!(failures.len(), 0, "{len} bytes: {:?}", failures[0]);
    }
}

#[test]
fn a_ring_with_a_small_limit_of_its_own_recovers_under_load() {
    let (mut world, nodes) = world_with(|config| config.peers.requests_max = 64);
    forward_in_a_ring(&nodes, false);
    let load = Load::in_a_ring(&mut world, &nodes, vec![1], 1_000, 20 * MS);
    world.run_for(2 * S);
    hiccup(&mut world, 1_500 * MS);
    assert_eq!(load.failures(&mut world).iter().filter(|ended| ended.began > 13_500 * MS).count(), 0);
}

#[test]
fn messages_on_an_unserved_channel_are_refused_and_later_ones_arrive() {
    for takes_the_peer in [false, true] {
        let (mut world, [a, b, _]) = world();
        within(&mut world, if takes_the_peer { 7 * S } else { 2 * S }, async {
            a.send(b.node(), Message::new(ECHO, "once")).await.unwrap().await;
            let _peer = takes_the_peer.then(|| a.peer(b.node()).unwrap());
            let send = async |channel| b.send(a.node(), Message::new(channel, "")).await.unwrap().await;
            let refused = Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED));
            assert_eq!(join_all((0..101).map(|_| send(OTHER))).await, [refused; 101]);
            assert_eq!(send(ECHO).await, Outcome::Delivered { life: a.life() });

            let peer = a.peer(b.node()).unwrap();
            let (received, outcome) = tokio::join!(peer.receive(), send(OTHER));
            assert_eq!((received.unwrap().channel, outcome), (OTHER, Outcome::Delivered { life: a.life() }));
        });
    }
}

/// Sends messages along these pairs, each of which is answered with `answers` messages. Returns how many answers
/// arrived, and how many were rejected.
pub(super) fn answer_messages(pairs: &[(usize, usize)], count: usize, len: usize, answers: usize) -> (usize, usize) {
    let (mut world, nodes) = world();
    let arrived = Count::default();
    let rejected = Count::default();
    for &(from, to) in pairs {
        let rejected = rejected.clone();
        let answer = message_fn(move |context: Context, message: Received| {
            let rejected = rejected.clone();
            async move {
                for _ in 0..answers {
                    let answer = Message::new(OTHER, message.body.clone());
                    if Cluster::of(&context).unwrap().send(context.node(), answer).await.is_err() {
                        rejected.add();
                    }
                }
                Ok(())
            }
        });
        nodes[to].router().on_message(WORK, answer).unwrap();
        nodes[from].router().on_message(OTHER, arrived.handler()).unwrap();
        let sender = nodes[from].clone();
        let to = nodes[to].node().clone();
        world.spawn_on(from, async move {
            for _ in 0..count {
                drop(sender.send(&to, Message::new(WORK, vec![0; len])).await.unwrap());
            }
        });
    }
    world.run_until(20 * S, |_| arrived.get() + rejected.get() == pairs.len() * count * answers).expect("it is stuck");
    (arrived.get(), rejected.get())
}

#[test]
fn a_handler_answers_each_message_of_its_own_node() {
    assert_eq!(answer_messages(&[(0, 0)], 200, 8, 1), (200, 0));
}

#[test]
fn handlers_answer_a_thousand_messages_each_way() {
    // The longer ones are more than the queues hold.
    for len in [8, 8_000] {
        assert_eq!(answer_messages(&[(0, 1), (1, 0)], 1_000, len, 1), (2_000, 0));
    }
}

#[test]
fn ten_thousand_long_polls_delay_no_other_request() {
    // The longer ones have a stream each.
    for (count, len) in [(10_000, 1), (1_000, 5_000)] {
        let (mut world, [a, b, c]) = world();
        let begun = Count::default();
        b.router().on_request(WORK, begun.answering_after(30 * S)).unwrap();
        let mut load = Load::default();
        let body = Bytes::from(vec![0; len]);
        world.block_on(async { load.add(&a, b.node(), &body, count, Duration::ZERO, 60 * S) });
        world.run_until(2 * S, |_| begun.get() == count as usize).expect("all polls begin");
        within(&mut world, 50 * MS, a.request(b.node(), ECHO, body.clone(), S)).unwrap();
        world.block_on(async { load.add(&c, b.node(), &body, 1, Duration::ZERO, 60 * S) });
        world.run_until(50 * MS, |_| begun.get() > count as usize).expect("that of another member begins");
        world.run_for(20 * S);
        assert_eq!([&a, &b].map(|node| world.block_on(node.health()).problems()), [[""; 0]; 2]);
        assert_eq!(load.failures(&mut world).len(), 0);
    }
}

#[test]
fn exactly_as_many_requests_are_in_flight_as_the_setting_says() {
    let (mut world, [a, b, _]) = world_with(|config| config.peers.requests_max = 1_000);
    let begun = Count::default();
    b.router().on_request_limited(WORK, begun.answering_after(10 * S), 5_000).unwrap();
    let mut load = Load::default();
    world.block_on(async { load.add(&a, b.node(), &Bytes::new(), 1_500, Duration::ZERO, 60 * S) });
    world.run_for(5 * S);
    assert_eq!(begun.get(), 1_000);
    assert_eq!(load.failures(&mut world).len(), 0);
}

#[test]
fn a_thousand_messages_to_idle_members_all_arrive() {
    let (mut world, [a, ..]) = world();
    let outcomes = within(&mut world, S, async {
        let sent = Vec::from_iter((0..1_000).map(|_| a.send_to(|_| true, Message::new(ECHO, "forget"))));
        futures_util::stream::iter(sent).flatten().collect::<Vec<_>>().await
    });
    assert_eq!(outcomes.iter().filter(|(_, outcome)| matches!(outcome, Ok(Outcome::Delivered { .. }))).count(), 2_000);
}

#[test]
fn a_request_whose_deadline_passed_on_its_way_is_never_begun() {
    let (mut world, [a, b, _]) = world();
    let begun = Count::default();
    b.router().on_request(WORK, begun.answering_after(MS)).unwrap();
    for _ in 0..3 {
        world.block_on(a.request(b.node(), ECHO, "", S)).unwrap();
    }
    let mut load = Load::default();
    world.block_on(async { load.add(&a, b.node(), &Bytes::new(), 10, MS, 500 * MS) });
    hiccup(&mut world, 1_500 * MS);
    world.block_on(a.request(b.node(), ECHO, "", 5 * S)).unwrap();
    assert_eq!((load.failures(&mut world).len(), begun.get()), (10, 0));
}

/// Four handlers of 40 ms answer a hundred requests a second.
#[test]
fn at_twice_their_capacity_handlers_keep_doing_useful_work() {
    let (mut world, [a, b, _]) = world();
    b.router().on_request_limited(WORK, Count::default().answering_after(40 * MS), 4).unwrap();
    let mut load = Load::default();
    world.block_on(async { load.add(&a, b.node(), &Bytes::new(), 4_000, 5 * MS, S) });
    let answered = 4_000 - load.failures(&mut world).len();
    assert!(answered >= 1_600, "{answered} of the 2,000 that fit into 20 s");
}
