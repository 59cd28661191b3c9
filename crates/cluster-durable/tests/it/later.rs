//! Messages, timers and readers that wait.

use std::time::Duration;

use cluster_durable::DurableError;
use cluster_durable::store::Tables;
use cluster_manager::internal::ClusterInternals;
use outside_tools::sized;

use crate::fleet::{Fleet, MS, S, Step, append};

fn send(key: impl ToString, steps: &[Step], delay: Duration) -> Step {
    Step::Send(key.to_string(), steps.to_vec(), delay)
}

#[test]
fn a_timer_fires_at_its_time_or_after_the_outage_in_which_it_was_due() {
    let mut fleet = Fleet::new();
    fleet.ask("a", &[send("b", &[append("1")], 3 * S), send("b", &[append("2")], 20 * S)]).unwrap();
    fleet.world.run_for(2_900 * MS);
    assert_eq!(fleet.text("b"), "");
    fleet.world.run_for(400 * MS);
    assert_eq!(fleet.text("b"), "1");
    fleet.world.crash(1);
    fleet.world.crash(0);
    fleet.world.run_for(600 * S);
    fleet.world.start(0, &[]);
    fleet.start(2);
    fleet.world.run_for(20 * S);
    assert_eq!((fleet.stats(2).messages, fleet.store.inspect(Tables::pending_messages)), (1, 0));
}

#[test]
fn a_backlog_is_applied_at_the_set_rate_and_shows_in_health() {
    let mut fleet = Fleet::with(|settings| settings.messages_per_second = 50);
    fleet.ask("a", &Vec::from_iter((0..2_000).map(|n| send(n % 100, &[append("x")], Duration::ZERO)))).unwrap();
    fleet.world.run_for(35 * S);
    let applied = fleet.stats(1).messages;
    assert!((34 * 50..=36 * 50).contains(&applied), "{applied}");
    assert!(fleet.problem(1, "durable_messages_late").is_some());
    fleet.world.run_for(7 * S);
    assert!((0..100).all(|n| fleet.text(&n.to_string()).len() == 20));
}

#[test]
fn one_key_takes_messages_at_the_full_rate() {
    let mut fleet = Fleet::new();
    fleet.ask("a", &vec![send("sum", &[append("x")], Duration::ZERO); 3_500]).unwrap();
    fleet.world.run_for(800 * MS);
    assert_eq!(fleet.text("sum").len(), 3_500);
}

#[test]
fn the_backlogs_of_slow_keys_do_not_hold_up_other_messages() {
    let mut fleet = Fleet::new();
    for n in 0..50 {
        fleet.ask("a", &vec![send(format!("slow {n}"), &[Step::Wait(4 * S)], Duration::ZERO); 100]).unwrap();
    }
    fleet.ask("a", &Vec::from_iter((0..20).map(|n| send(n, &[append("x")], S)))).unwrap();
    fleet.world.run_for(2 * S);
    assert!((0..20).all(|n| fleet.text(&n.to_string()) == "x"));
}

/// One key applies ten messages a second, and has so many that it takes ten seconds only to read them.
fn with_backlog(shards: u32, rate: u32) -> Fleet {
    let mut fleet = Fleet::with_shards(shards, |settings| settings.messages_per_second = rate);
    for _ in 0..40 {
        fleet.ask("a", &vec![send("slow", &[Step::Wait(100 * MS)], Duration::ZERO); rate as usize / 4]).unwrap();
    }
    fleet
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_burst_of_timers_gets_half_of_the_rate_beside_a_backlog() {
    let mut fleet = with_backlog(64, 10_000);
    fleet.ask("a", &vec![send("sum", &[append("x")], 3 * S); 1_000]).unwrap();
    fleet.world.run_for(3_700 * MS);
    assert_eq!(fleet.text("sum").len(), 1_000);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_message_of_a_slow_handler_passes_a_backlog_also_at_a_low_rate() {
    for rate in [10_000, 100] {
        let mut fleet = with_backlog(1, rate);
        for round in 1..=sized(2, 10) {
            fleet.ask("a", &[Step::Wait(2 * S), send("b", &[append("x")], Duration::ZERO)]).unwrap();
            fleet.world.run_for(400 * MS);
            assert_eq!(fleet.text("b").len(), round, "at {rate} a second");
        }
    }
}

/// It grows just faster than late messages are read, so a scan without an end would only ever see young ones.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_backlog_that_keeps_growing_shows_in_health() {
    let mut fleet = Fleet::with(|settings| settings.messages_per_second = 1_000);
    for _ in 0..900 {
        fleet.begin("a", &vec![send("slow", &[Step::Wait(100 * MS)], Duration::ZERO); 56]);
        fleet.world.run_for(100 * MS);
    }
    assert!(fleet.problem(1, "durable_messages_late").is_some());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_backlog_of_one_key_does_not_delay_the_timers_of_its_shard() {
    let mut fleet = with_backlog(4, 10_000);
    for round in 1..=10 {
        fleet.ask("a", &Vec::from_iter((0..20).map(|n| send(n, &[append("x")], 3 * S)))).unwrap();
        fleet.world.run_for(3_500 * MS);
        for n in 0..20 {
            assert_eq!(fleet.text(&n.to_string()).len(), round, "key {n}");
        }
        assert!(fleet.stats(1).messages > round as u64 * (20 + 30), "the slow key goes on too");
    }
    assert!(fleet.problem(1, "durable_messages_late").unwrap().contains("\"slow\""));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_message_that_fails_backs_off_is_shown_and_is_applied_once_it_can_be() {
    let mut fleet = Fleet::new();
    let picky = send("b", &[append("!"), Step::Require("key".into())], Duration::ZERO);
    fleet.ask("a", &[picky, send("b", &[append("1")], S)]).unwrap();
    fleet.world.run_for(200 * S);
    assert_eq!(fleet.text("b"), "1");
    // Nine attempts in the first 64 s, and then one a minute.
    assert_eq!(fleet.stats(1).messages_failed, 11);
    let problem = fleet.problem(1, "durable_message_fails").unwrap();
    assert!(problem.contains("\"b\"") && problem.contains("no key"), "{problem}");
    assert!(problem.contains("`cluster durable messages texts --failing`"), "{problem}");
    fleet.ask("b", &[append("key")]).unwrap();
    fleet.world.run_for(91 * S);
    assert_eq!((fleet.text("b"), fleet.health(1).problems()), ("1key!".into(), vec![]));
}

#[test]
fn a_reader_waits_through_a_move_and_a_crash_for_the_next_change() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[append("a")]).unwrap();
    let first = fleet.world.block_on(fleet.caller.read("k", Some(0), S)).unwrap();
    let unless = Some(first.revision);
    assert_eq!(fleet.world.block_on(fleet.caller.read("k", unless, 20 * S)).unwrap(), first);
    let mut next = fleet.spawn(|caller| async move { caller.read("k", unless, 600 * S).await });
    fleet.start(2);
    fleet.world.leave(1);
    fleet.world.run_for(10 * S);
    fleet.world.crash(2);
    fleet.start(3);
    fleet.ask("k", &[]).unwrap();
    fleet.world.run_for(10 * S);
    assert!(next.try_recv().is_err());
    fleet.ask("k", &[append("b")]).unwrap();
    fleet.world.run_for(30 * MS);
    let next = next.try_recv().unwrap().unwrap();
    assert!(next.state == "ab" && next.revision > first.revision, "{next:?}");
}

#[test]
fn too_many_readers_are_refused_at_once_and_leave_room_for_the_writer() {
    let mut fleet = Fleet::new();
    fleet.text("k");
    let mut readers = Vec::from_iter(
        (0..1_100).map(|_| fleet.spawn(|caller| async move { caller.read("k", Some(0), 60 * S).await })),
    );
    fleet.world.run_for(S);
    readers.retain_mut(|reader| !matches!(reader.try_recv(), Ok(Err(DurableError::Overloaded(_)))));
    assert_eq!(readers.len(), 1_024);
    fleet.ask("k", &[append("a")]).unwrap();
    assert!(readers.into_iter().all(|reader| fleet.world.block_on(reader).unwrap().unwrap().state == "a"));
}

#[test]
fn a_read_that_waits_for_a_change_holds_up_no_node_that_is_stopping() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[append("a")]).unwrap();
    let revision = fleet.world.block_on(fleet.caller.read("k", None, S)).unwrap().revision;
    let wait = |fleet: &mut Fleet| fleet.spawn(|caller| async move { caller.read("k", Some(revision), 20 * S).await });
    let mut earlier = wait(&mut fleet);
    fleet.world.run_for(3 * S);
    fleet.world.cluster(0).stopping().cancel();
    let mut later = wait(&mut fleet);
    fleet.world.run_for(S / 10);
    assert!(later.try_recv().is_err(), "a loop of reads must not spin");
    fleet.world.run_for(S / 2);
    for read in [&mut earlier, &mut later] {
        assert_eq!(read.try_recv().unwrap().unwrap().state, "a");
    }
}

#[test]
fn an_owner_takes_1_024_long_polls_for_a_shard() {
    let mut fleet = Fleet::with_shards(1, |_| {});
    let poll = |n: usize| fleet.spawn(move |caller| async move { caller.read(&n.to_string(), Some(0), 60 * S).await });
    let mut polls = Vec::from_iter((0..1_025).map(poll));
    fleet.world.run_for(2 * S);
    polls.retain_mut(|poll| !matches!(poll.try_recv(), Ok(Err(DurableError::Overloaded(_)))));
    assert_eq!(polls.len(), 1_024);
}
