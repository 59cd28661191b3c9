//! Requests are applied once, and keys share commits without waiting for each other.

use cluster_durable::DurableError;
use cluster_durable::store::Tables;
use cluster_testkit::StoreFault;

use crate::fleet::{Fleet, LATENCY, MS, S, Step, append};

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_crash_or_a_pause_at_any_moment_of_a_request_applies_it_once() {
    for moment in (0..20).step_by(3) {
        for is_crash in [true, false] {
            let mut fleet = Fleet::new();
            fleet.ask("k", &[append("a")]).unwrap();
            let reply = fleet.begin("k", &[append("b"), Step::Wait(3 * MS)]);
            fleet.world.run_for(moment * MS);
            if is_crash {
                fleet.world.crash(1)
            } else {
                fleet.world.pause(1)
            }
            fleet.start(2);
            assert_eq!(fleet.world.block_on(reply).unwrap().unwrap(), 2);
            assert_eq!(fleet.ask("k", &[append("c")]).unwrap(), 3);
            if !is_crash {
                fleet.world.resume(1);
            }
            fleet.world.run_for(5 * S);
            assert_eq!(fleet.text("k"), "abc", "after {moment} ms");
        }
    }
}

#[test]
fn a_request_outlasts_each_fault_of_the_store() {
    let late = StoreFault::LateWrites { one_in: 1, by: 20 * S };
    for fault in [StoreFault::Down, StoreFault::Slow(6 * S), StoreFault::LostReplies { one_in: 1 }, late] {
        let mut fleet = Fleet::new();
        fleet.ask("k", &[append("a")]).unwrap();
        fleet.store.set_fault(Some(fault));
        let mut reply = fleet.begin("k", &[append("b")]);
        fleet.world.run_for(12 * S);
        assert!(reply.try_recv().is_err() && fleet.problem(1, "durable_store_fails").is_some(), "{fault:?}");
        fleet.store.set_fault(None);
        assert_eq!(fleet.world.block_on(reply).unwrap().unwrap(), 2, "{fault:?}");
        fleet.ask("k", &[append("c")]).unwrap();
        fleet.world.run_for(30 * S);
        assert_eq!((fleet.text("k"), fleet.health(1).problems()), ("abc".into(), vec![]), "{fault:?}");
    }
}

#[test]
fn an_id_keeps_its_first_reply_through_a_deletion_and_an_outage_and_then_expires() {
    let mut fleet = Fleet::with(|settings| settings.id_retention = 60 * S);
    assert_eq!(fleet.ask_with_id("k", Some("look"), &[]).unwrap(), 0);
    assert_eq!(fleet.ask_with_id("k", Some("add"), &[append("ab")]).unwrap(), 2);
    assert_eq!(fleet.ask_with_id("k", Some("look"), &[]).unwrap(), 0);
    assert!(matches!(fleet.ask_with_id("k", Some("add"), &[append("c")]), Err(DurableError::IdReused)));
    assert_eq!(fleet.ask_with_id("other", Some("add"), &[append("c")]).unwrap(), 1);
    fleet.ask("k", &[Step::Delete]).unwrap();
    fleet.world.crash(1);
    fleet.world.run_for(120 * S);
    fleet.start(2);
    fleet.world.run_for(50 * S);
    assert_eq!(fleet.ask_with_id("k", Some("add"), &[append("ab")]).unwrap(), 2);
    assert_eq!(fleet.text("k"), "");
    fleet.world.run_for(25 * S);
    assert_eq!(fleet.store.inspect(Tables::receipts), 0);
}

#[test]
fn a_thousand_requests_share_a_few_commits_whatever_the_cache_holds() {
    for (keys, cache_bytes) in [(1, 0), (1, 4_000), (500, 4_000)] {
        let mut fleet = Fleet::with(|settings| settings.cache_bytes = cache_bytes);
        let before = fleet.stats(1).commits;
        let replies = Vec::from_iter((0..1_000).map(|n| fleet.begin(&(n % keys).to_string(), &[append("x")])));
        fleet.world.run_for(2 * S);
        assert!(replies.into_iter().all(|mut reply| reply.try_recv().unwrap().is_ok()));
        let stats = fleet.stats(1);
        assert!(stats.commits - before <= 20 && stats.cache_bytes <= cache_bytes, "{stats:?}");
        assert_eq!(fleet.text("0").len(), 1_000 / keys);
    }
}

#[test]
fn an_overloaded_key_keeps_its_goodput_and_delays_no_other() {
    let mut fleet = Fleet::new();
    let mut replies = Vec::new();
    let began = fleet.world.now();
    for n in 0..200 {
        for _ in 0..5 {
            let steps = vec![append("x"), Step::Wait(50 * MS)];
            replies.push(fleet.spawn(|caller| async move { caller.ask("hot", steps, S).await }));
        }
        fleet.world.block_on(fleet.caller.ask(&n.to_string(), vec![append("x")], 10 * LATENCY)).unwrap();
    }
    let capacity = fleet.world.now().since(began).as_millis() as usize / 50;
    assert!(fleet.problem(1, "durable_key_overloaded").unwrap().contains("\"hot\""));
    let mut applied = 0;
    for reply in replies {
        match fleet.world.block_on(reply).unwrap() {
            Ok(_) => applied += 1,
            Err(error) => assert!(matches!(error, DurableError::Overloaded(_)), "{error}"),
        }
    }
    assert!(applied >= capacity, "{applied} of {capacity}");
    assert_eq!(fleet.text("hot").len(), applied);
}

#[test]
fn a_rejection_stays_certain_after_a_crash() {
    let mut fleet = Fleet::new();
    fleet.text("k");
    let reply = fleet.begin("k", &[Step::Wait(S), Step::Reject]);
    fleet.world.run_for(S / 2);
    fleet.world.crash(1);
    fleet.start(2);
    assert!(matches!(fleet.world.block_on(reply).unwrap(), Err(DurableError::Rejected(_))));
}

#[test]
fn a_handler_that_takes_most_of_its_time_gets_work_done_behind_a_queue() {
    let mut fleet = Fleet::new();
    for _ in 0..100 {
        drop(fleet.begin("k", &[Step::Wait(4_900 * MS), append("x")]));
        fleet.world.run_for(S / 2);
    }
    assert_eq!(fleet.text("k").len(), 10);
}

#[test]
fn a_request_waits_two_seconds_for_a_busy_entity_or_half_of_its_timeout() {
    let mut fleet = Fleet::new();
    fleet.text("k");
    for (timeout, busy_ms, fits) in [(8, 1_900, true), (8, 2_200, false), (2, 900, true), (2, 1_200, false)] {
        let first = fleet.begin("k", &[Step::Wait(S / 1_000 * busy_ms)]);
        fleet.world.run_for(S / 20);
        assert_eq!(fleet.world.block_on(fleet.caller.ask("k", vec![append("x")], timeout * S)).is_ok(), fits);
        fleet.world.block_on(first).unwrap().unwrap();
    }
}
