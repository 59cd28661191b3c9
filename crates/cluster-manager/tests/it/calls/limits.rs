//! Beyond the budgets there are prompt refusals, and what is stuck says so.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Cluster, HandlerError, Message, message_fn, request_fn};
use cluster_pool::router::StallKind;
use cluster_testkit::StackWorld;
use tokio::sync::Semaphore;

use super::jams::answer_messages;
use super::rig::{Count, ECHO, Load, MS, OTHER, S, WORK, forward_in_a_ring, ring, within, world, world_with};

#[test]
fn beyond_the_budget_forwarded_requests_are_refused_promptly() {
    // A task cannot be told from an outside caller, so it waits until nothing has moved for a fifth of its timeout, or 10 s.
    for (from_a_task, timeout, prompt) in [
        (false, 60 * S, 500 * MS),
        (true, 60 * S, 10_500 * MS),
        (true, 20 * S, 4_500 * MS),
        (true, 5 * S, 1_500 * MS),
        (true, S, 900 * MS),
    ] {
        let (mut world, nodes) = world_with(|config| config.peers.request_bytes_max = 50_000);
        forward_in_a_ring(&nodes, from_a_task);
        let mut load = Load::default();
        for (node, next) in ring(&nodes) {
            world.block_on(async { load.add(node, &next, &vec![8].into(), 200, Duration::ZERO, timeout) });
        }
        let failures = load.failures(&mut world);
        assert!(!failures.is_empty());
        for ended in failures {
            let error = ended.error.unwrap().to_string();
            assert!(ended.took < prompt && error.contains("overloaded"), "{:?}: {error}", ended.took);
        }
        assert_eq!(Load::in_a_ring(&mut world, &nodes, vec![8], 10, 20 * MS).failures(&mut world).len(), 0);
    }
}

#[test]
fn a_full_channel_makes_its_outside_callers_wait_and_no_others() {
    let (mut world, [a, b, _]) = world_with(|config| config.peers.request_bytes_max = 10 * 1_024);
    let begun = Count::default();
    b.router().on_request(WORK, begun.answering_after(3 * S)).unwrap();
    let mut load = Load::default();
    world.block_on(async { load.add(&a, b.node(), &Bytes::new(), 30, Duration::ZERO, 60 * S) });
    world.run_for(2 * S);
    assert_eq!(begun.get(), 10);
    within(&mut world, 10 * MS, a.request(b.node(), ECHO, "", S)).unwrap();
    assert!(world.block_on(a.request(b.node(), WORK, "", 100 * MS)).unwrap_err().is_overloaded());
    assert_eq!(load.failures(&mut world).len(), 0);
}

/// 36 MiB may wait for another member, and 64 MiB for the node itself.
#[test]
fn beyond_the_reserve_a_handler_gets_errors_and_does_not_hang() {
    for (pairs, fitting) in [(&[(0, 1), (1, 0)][..], 70), (&[(0, 0)], 60)] {
        let (arrived, rejected) = answer_messages(pairs, 1, 1 << 20, 70);
        assert!(arrived >= fitting && rejected > 0, "{arrived} arrived, {rejected} were rejected");
    }
}

#[test]
fn no_handler_begins_while_many_replies_of_its_channel_are_unread() {
    let (mut world, [a, b, _]) = world();
    let begun = Count::default();
    let counted = begun.clone();
    let reply = Bytes::from(vec![0; 16 << 20]);
    let fetch = request_fn(move |_, _| {
        counted.add();
        std::future::ready(Ok(reply.clone()))
    });
    b.router().on_request(WORK, fetch).unwrap();
    within(&mut world, 5 * S, async {
        a.request(b.node(), ECHO, "", S).await.unwrap();
        let mut unread = Vec::from_iter((0..100).map(|_| Box::pin(a.request(b.node(), WORK, "", 60 * S))));
        assert!(unread.iter_mut().all(|request| futures_util::FutureExt::now_or_never(request).is_none()));
        tokio::time::sleep(S).await;
        assert_eq!(begun.get(), 16, "256 MiB");
        a.request(b.node(), ECHO, "", S).await.unwrap();
    });
}

/// The stalls of a node, which its problems and its metric must agree with.
fn stalls(world: &mut StackWorld, node: &Cluster, other: &Cluster) -> Vec<StallKind> {
    let health = world.block_on(node.health());
    let metrics = world.block_on(node.metrics());
    let problem = format!("{} on channel 101 have been stuck", other.node());
    assert_eq!(health.problems().iter().filter(|said| said.contains(&problem)).count(), health.stalls.len());
    let kinds = Vec::from_iter(health.stalls.iter().map(|stall| stall.kind));
    for kind in StallKind::ALL {
        assert_eq!(metrics.value("cluster_stuck", kind.as_str()), Some(f64::from(kinds.contains(kind))));
    }
    kinds
}

#[test]
fn both_sides_name_what_is_stuck_until_it_moves_again() {
    let (mut world, [a, b, _]) = world();
    let gate = Arc::new(Semaphore::new(0));
    let wait = {
        let gate = Arc::clone(&gate);
        move || Arc::clone(&gate).acquire_owned()
    };
    let of_requests = wait.clone();
    b.router().on_message(WORK, message_fn(move |_, _| futures_util::FutureExt::map(wait(), |_| Ok(())))).unwrap();
    b.router()
        .on_request(WORK, request_fn(move |_, body| futures_util::FutureExt::map(of_requests(), |_| Ok(body))))
        .unwrap();
    let mut load = Load::default();
    world.block_on(async {
        load.add(&a, b.node(), &Bytes::new(), 40, 500 * MS, S);
        for channel in [WORK, ECHO] {
            drop(a.send(b.node(), Message::new(channel, "")).await.unwrap());
        }
    });
    world.run_for(9 * S);
    assert_eq!([stalls(&mut world, &a, &b), stalls(&mut world, &b, &a)], [[]; 2]);
    world.run_for(3 * S);
    assert_eq!(stalls(&mut world, &a, &b), [StallKind::OutgoingMessages, StallKind::OutgoingRequests]);
    assert_eq!(stalls(&mut world, &b, &a), [StallKind::IncomingMessages, StallKind::IncomingRequests]);
    gate.close();
    world.run_for(2 * S);
    assert_eq!([stalls(&mut world, &a, &b), stalls(&mut world, &b, &a)], [[]; 2]);
}

#[test]
fn the_reason_for_a_refused_message_reaches_its_sender() {
    let (mut world, [a, b, _]) = world();
    b.router()
        .on_message(WORK, message_fn(|_, _| async { Err(HandlerError::rejected("nothing to deposit")) }))
        .unwrap();
    for sender in [&a, &b] {
        let send = async |channel| sender.send(b.node(), Message::new(channel, "")).await.unwrap().receipt().await;
        let [rejected, unserved, taken] = [WORK, OTHER, ECHO].map(|channel| within(&mut world, S, send(channel)));
        assert_eq!(rejected.to_string(), "not handled: the receiver refused it: nothing to deposit");
        assert_eq!(unserved.reason.unwrap(), "it has no handler for channel 102");
        assert_eq!(taken.to_string(), "delivered");
    }
}

#[test]
fn a_caller_in_a_hurry_costs_patient_uploads_nothing() {
    let (mut world, [a, b, c]) = world_with(|config| config.peers.request_bytes_max = 320_000);
    a.router().on_request(WORK, Count::default().answering_after(30 * S)).unwrap();
    b.router().on_request(WORK, Count::default().answering_after(1_500 * MS)).unwrap();
    let mut load = Load::default();
    world.block_on(async {
        load.add(&c, a.node(), &Bytes::new(), 1, Duration::ZERO, 60 * S);
        load.add(&a, b.node(), &vec![0; 10_000].into(), 100, Duration::ZERO, 60 * S);
    });
    world.run_for(100 * MS);
    assert!(world.block_on(a.request(b.node(), WORK, "", 3 * S)).unwrap_err().is_overloaded());
    assert_eq!(load.failures(&mut world).len(), 0);
}

#[test]
fn the_requests_of_handlers_have_twice_the_budget() {
    let (mut world, [a, b, c]) = world_with(|config| config.peers.request_bytes_max = 10 * 1_024);
    b.router().on_request(WORK, Count::default().answering_after(S)).unwrap();
    let (from, to) = (a.clone(), b.node().clone());
    let fan_out = request_fn(move |_, _| {
        let (from, to) = (from.clone(), to.clone());
        async move {
            let ends = futures_util::future::join_all((0..21).map(|_| from.request(&to, WORK, "", 5 * S))).await;
            Ok(vec![ends.iter().flatten().count() as u8].into())
        }
    });
    a.router().on_request(OTHER, fan_out).unwrap();
    assert_eq!(world.block_on(c.request(a.node(), OTHER, "", 9 * S)).unwrap().body[0], 20);
}
