//! Shards move when members come, go and fail.

use std::sync::{Arc, Mutex};

use cluster_manager::Fate;
use cluster_testkit::scenario::PathFault;
use tokio::time::Instant;

use crate::fleet::{Ask, COUNT, Fleet, MS, P, S};

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn callers_notice_neither_a_scale_out_nor_a_rolling_restart_and_the_state_moves_along() {
    let mut fleet = Fleet::new(2, false);
    let calls = Arc::new(Mutex::new(Vec::new()));
    for key in fleet.keys() {
        let caller = fleet.caller.clone();
        let calls = Arc::clone(&calls);
        fleet.world.spawn_on(0, async move {
            for expected in 1..=300 {
                let began = Instant::now();
                let count = caller.ask(&key, Ask::Count, 5 * S).await.map_err(|error| error.to_string());
                calls.lock().unwrap().push((expected, count, began.elapsed()));
                tokio::time::sleep(30 * MS).await;
            }
        });
    }
    fleet.start(5, COUNT);
    for i in 3..6 {
        fleet.world.run_for(S);
        if i == 4 {
            fleet.world.go_away(i, 30 * S)
        } else {
            fleet.world.leave(i)
        }
        fleet.world.run_for(1_500 * MS);
        assert_eq!(fleet.world.reap(i), 0, "no task is left");
        fleet.start(i, COUNT);
    }
    fleet.world.run_for(4 * S);
    let calls = calls.lock().unwrap();
    assert_eq!(calls.iter().find(|(expected, count, took)| *count != Ok(*expected) || *took > 250 * MS), None);
    assert_eq!(calls.len(), 300 * COUNT as usize);
    let group = fleet.health().shards.remove(0);
    assert_eq!((group.unowned, group.problems.len(), group.members.len()), (0, 0, 3));
    assert!(group.members.iter().all(|member| member.owned <= 13) && group.members[0].moves > 0, "{group:?}");
}

#[test]
fn the_shards_of_a_killed_owner_are_served_again_within_p_and_a_second() {
    for (trust_kernel, limit) in [(false, P + S), (true, 300 * MS)] {
        let mut fleet = Fleet::new(2, trust_kernel);
        let key = fleet.key_at(3);
        fleet.world.crash(3);
        let outage = fleet.outage(&key);
        assert!(outage <= limit, "{outage:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn another_member_stands_in_for_one_whose_application_hangs_or_that_reaches_no_voter() {
    let hang: fn(&mut Fleet) = |fleet| fleet.world.block_application(3);
    let cut: fn(&mut Fleet) = |fleet| fleet.world.partition(&[3], &[1, 2]);
    for (fault, limit) in [(hang, P + 2 * S), (cut, 4 * P + S)] {
        let mut fleet = Fleet::blockable(2);
        let key = fleet.key_at(3);
        fault(&mut fleet);
        fleet.world.run_for(P);
        let outage = P + fleet.outage(&key);
        assert!(outage <= limit, "{outage:?}");
        fleet.world.run_for(4 * P);
        assert_eq!(fleet.ask(&key, Ask::Count, S).unwrap(), 2, "it has stayed there");
        assert_eq!(fleet.caller.owner(&key).as_ref(), Some(fleet.world.name(4)));
    }
}

#[test]
fn shards_stop_without_a_majority_of_the_voters_and_resume_with_it() {
    let mut fleet = Fleet::new(2, false);
    (1..3).for_each(|i| fleet.world.crash(i));
    fleet.world.run_for(P + S);
    let error = fleet.ask("k", Ask::Count, S).unwrap_err();
    assert!(error.fate() == Fate::NotSent && error.to_string().contains("no majority of the voters"), "{error}");
    assert_eq!(fleet.health().shards[0].unowned, COUNT as usize);
    fleet.world.start(1, &[0]);
    assert!(fleet.outage("k") <= P + 2 * S);
}

#[test]
fn a_member_with_the_weight_zero_gives_its_shards_away() {
    let mut fleet = Fleet::new(1, false);
    let shards = fleet.start(4, COUNT);
    fleet.world.run_for(2 * S);
    let key = fleet.key_at(4);
    shards.set_weight(0);
    fleet.world.run_for(S);
    assert_eq!(fleet.caller.owner(key).as_ref(), Some(fleet.world.name(3)));
}

#[test]
fn members_that_begin_together_load_each_shard_once() {
    let mut fleet = Fleet::new(0, false);
    (0..3).for_each(|i| drop(fleet.serve(i, 1_024)));
    fleet.world.run_for(2 * S);
    assert_eq!(fleet.health().shards[0].unowned, 0);
    assert_eq!(fleet.script.lock().unwrap().owners.len(), 1_024);
}

#[test]
fn a_request_does_not_wait_at_a_member_that_no_longer_expects_the_shard() {
    let mut fleet = Fleet::new(1, false);
    let successor = fleet.start(4, COUNT);
    fleet.world.run_for(2 * S);
    let key = fleet.key_at(4);
    successor.set_weight(0);
    fleet.world.run_for(S);

    // The state arrives, but the lease cannot follow it.
    fleet.world.fault(1, &[3], &[1, 2], &PathFault::Hold);
    successor.set_weight(1);
    let caller = fleet.caller.clone();
    fleet.world.run_until(S, |_| caller.owner(&key).is_none()).expect("the shard is handed over");
    let (reply, mut replied) = tokio::sync::oneshot::channel();
    fleet.world.spawn_on(0, async move { drop(reply.send(caller.ask(key, Ask::Count, 5 * S).await)) });
    fleet.world.run_for(20 * MS);
    assert!(replied.is_empty());

    successor.set_weight(0);
    fleet.world.run_for(20 * MS);
    fleet.world.mend(1);
    fleet.world.run_for(350 * MS);
    assert_eq!(replied.try_recv().expect("it has not waited half a second").unwrap(), 1);
}
