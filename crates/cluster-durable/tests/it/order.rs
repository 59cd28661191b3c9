//! Plain messages keep their order and wait for no clock, and one that ends its process backs off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_durable::{Entity, Turn};
use cluster_manager::{Channel, HandlerError};
use outside_tools::first_of;

use crate::fleet::{Fleet, LATENCY, MS, S, SHARDS, Step, Texts, append, tell};
use crate::wrapper::Abilities;

/// Two servers, and a key of each.
pub(crate) fn pair(latency: Duration, abilities: Abilities) -> (Fleet, [String; 2]) {
    let mut fleet = Fleet::on(latency, abilities);
    fleet.start(2);
    fleet.world.run_for(5 * S);
    let key_at =
        |i| (0..99).map(|n| n.to_string()).find(|key| fleet.caller.owner(key).as_ref() == Some(fleet.world.name(i)));
    let keys = [1, 2].map(|i| key_at(i).unwrap());
    (fleet, keys)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn no_clock_delays_a_plain_message() {
    for abilities in Abilities::BOTH {
        for (node, step_ms) in [(1, 45_000), (1, -45_000), (2, 45_000), (2, -3_600_000)] {
            let (mut fleet, [from, to]) = pair(LATENCY, abilities);
            fleet.world.step_wall_clock(node, step_ms);
            for round in 1..=3 {
                fleet.ask(&from, &[tell(&to, &[append("x")])]).unwrap();
                fleet.world.run_for(10 * LATENCY);
                assert_eq!(fleet.text(&to).len(), round, "{abilities:?}, {step_ms} ms on node {node}");
            }
            assert_eq!(fleet.problem(2, "durable_messages_late"), None);
        }
    }
}

#[test]
fn no_clock_delays_a_message_whose_hint_is_lost_or_its_repeat() {
    for (node, step_ms) in [(1, 45_000), (1, -45_000), (2, 45_000), (2, -45_000)] {
        let (mut fleet, [from, to]) = pair(LATENCY, Abilities::All);
        fleet.world.step_wall_clock(node, step_ms);
        fleet.world.partition(&[1], &[2]);
        // The `x` comes from the receiver itself, since one of the same sender would wait for the failing message.
        let mend = tell(&to, &[tell(&to, &[append("x")])]);
        fleet.ask(&from, &[mend, tell(&to, &[Step::Require("x".into()), append("y")])]).unwrap();
        fleet.drain_to(0, S);
        assert_eq!(fleet.text(&to), "xy", "{step_ms} ms on node {node}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_messages_from_one_key_to_another_keep_their_order() {
    for abilities in Abilities::BOTH {
        for (handler, apart) in [(150 * MS, 100 * MS), (20 * MS, MS), (Duration::ZERO, 3 * MS)] {
            let (mut fleet, [from, to]) = pair(LATENCY, abilities);
            let letters = String::from_iter(('\u{100}'..).take(200));
            for letter in letters.chars() {
                fleet.begin(
                    &from,
                    &[tell(&to, &[Step::Wait(handler), append(&letter.to_string())]), append(&letter.to_string())],
                );
                fleet.world.run_for(apart);
            }
            let sent = fleet.text(&from);
            fleet.drain_to(0, 30 * S);
            assert_eq!((fleet.text(&to), sent.len()), (sent, letters.len()), "{abilities:?}, {handler:?}");
        }
    }
}

#[test]
fn a_new_message_does_not_pass_those_that_an_outage_has_left_unread() {
    let mut fleet = Fleet::with_shards(1, |settings| settings.messages_per_second = 200);
    let filler = (0..2_000).map(|n| tell(n, &[]));
    fleet.send_all(filler.chain([tell("to", &[append("old ")])]), 3_000);
    fleet.world.crash(1);
    fleet.world.run_for(30 * S);
    fleet.start(2);
    fleet.ask("sender", &[tell("to", &[append("new")])]).unwrap();
    fleet.world.run_for(S);
    assert_eq!(fleet.text("to"), "old new");
}

/// Ends its process at the step `Delete`.
struct Fragile(Arc<AtomicBool>);

impl Entity for Fragile {
    const CHANNEL: Channel = Channel(100);
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        for step in steps {
            match step {
                Step::Delete => {
                    self.0.store(true, Ordering::Relaxed);
                    std::future::pending().await
                }
                Step::Append(more) => text.push_str(&more),
                Step::Wait(span) => tokio::time::sleep(span).await,
                Step::Tell(key, steps) => turn.send(key, steps),
                other => unreachable!("{other:?}"),
            }
        }
        Ok(text.len())
    }
}

#[test]
fn a_message_that_ends_its_process_backs_off_and_is_named() {
    for ahead in [0, 300] {
        let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
        let dying = [(); 4].map(|()| Arc::new(AtomicBool::new(false)));
        let start = |fleet: &mut Fleet, i: usize| fleet.start_with(i, Fragile(Arc::clone(&dying[i])), SHARDS).unwrap();
        (1..4).for_each(|i| start(&mut fleet, i));
        fleet.world.run_for(15 * S);
        let innocents = (0..50).map(|n| tell(n, &[Step::Wait(S), append("x")]));
        let before = vec![tell("fatal", &[append("x")]); ahead];
        fleet.begin("sender", &Vec::from_iter(innocents.chain(before).chain([tell("fatal", &[Step::Delete])])));
        let (mut crashes, mut restarts) = (0, BTreeMap::new());
        for tick in 0..12_000 {
            fleet.world.run_for(10 * MS);
            for i in (1..4).filter(|i| dying[*i].swap(false, Ordering::Relaxed)) {
                fleet.world.crash(i);
                restarts.insert(i, tick + 1_000);
                crashes += 1;
            }
            restarts.iter().filter(|(_, at)| **at == tick).for_each(|(i, _)| start(&mut fleet, *i));
            restarts.retain(|_, at| *at != tick);
        }
        // The last crash is a minute ago.
        let is_named = (1..4)
            .filter(|i| !restarts.contains_key(i))
            .any(|i| fleet.problem(i, "durable_message_crashes").is_some_and(|it| it.contains("\"fatal\"")));
        // Two or three until it is known, and then after 10 to 15 s, and 30 to 45 s more.
        assert!((4..=6).contains(&crashes) && is_named, "{crashes} crashes behind {ahead}, named: {is_named}");
        assert_eq!((fleet.pending(), fleet.text("fatal").len()), (1, ahead));
    }
}

/// Counts the calls that begin.
struct Counted(Arc<std::sync::atomic::AtomicUsize>);

impl Entity for Counted {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, _: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        for step in steps {
            match step {
                Step::Tell(key, steps) => turn.send(key, steps),
                Step::Wait(span) => {
                    self.0.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(span).await;
                }
                other => unreachable!("{other:?}"),
            }
        }
        Ok(0)
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_join_and_an_orderly_stop_let_running_messages_end_and_delay_no_request() {
    for (is_join, call) in first_of(2, [(true, S), (false, S), (false, 3 * S)]) {
        let mut fleet = Fleet::without_servers(32, 2 * MS, Abilities::All);
        let calls = Arc::default();
        let start = |fleet: &mut Fleet, i| fleet.start_with(i, Counted(Arc::clone(&calls)), 32).unwrap();
        (1..3).for_each(|i| start(&mut fleet, i));
        fleet.world.run_for(15 * S);
        let mut replies = Vec::new();
        for n in 0..1_000 {
            match n {
                400 if is_join => start(&mut fleet, 3),
                400 => fleet.world.leave(1),
                _ => {}
            }
            let steps = vec![tell(n, &[Step::Wait(call)])];
            replies.push(fleet.spawn(|caller| async move { caller.ask(&format!("from {n}"), steps, S / 2).await }));
            fleet.world.run_for(10 * MS);
        }
        fleet.drain_to(0, 20 * S);
        let failed = replies.into_iter().filter_map(|mut reply| reply.try_recv().unwrap().err()).count();
        assert_eq!((calls.load(Ordering::Relaxed), failed), (1_000, 0), "join: {is_join}, {call:?}");
    }
}
