//! A member that hangs or cannot load holds up little, and health names it.

use crate::fleet::{Ask, COUNT, Fleet, MS, P, S};

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_shard_stays_served_while_its_assigned_member_cannot_load_it() {
    let mut fleet = Fleet::new(1, false);
    fleet.script.lock().unwrap().broken = Some(4);
    fleet.start(4, COUNT);
    fleet.world.run_for(4 * P);
    fleet.script.lock().unwrap().owners.clear();
    for _ in 0..10 {
        fleet.world.run_for(P / 2);
        for key in fleet.keys() {
            fleet.ask(&key, Ask::Count, S).unwrap();
        }
        // It tries each of its shards once in P, which costs a load on either member.
        assert!(std::mem::take(&mut fleet.script.lock().unwrap().owners).len() <= 2 * COUNT as usize);
    }
    assert!(fleet.health().to_string().contains("the store is down"));
    fleet.script.lock().unwrap().broken = None;
    fleet.world.run_for(2 * P + S);
    let group = fleet.health().shards.remove(0);
    assert!(group.problems.is_empty() && group.members[1].owned > 0, "{group:?}");
}

#[test]
fn a_successor_that_hangs_in_a_move_is_given_up() {
    let mut fleet = Fleet::blockable(1);
    fleet.script.lock().unwrap().save_takes = S;
    fleet.start(4, COUNT);
    fleet.world.run_for(900 * MS);
    assert!(fleet.health().shards[0].members.iter().all(|member| member.moves == 0));
    fleet.world.block_application(4);
    fleet.world.run_for(P / 2 + S);
    assert!(fleet.health_at(3).shard_stats[0].moves_failed > 0, "it is given up before the service's timeout");
    assert_eq!(fleet.health().shards[0].members[0].moves, 0, "a move that has failed does not count");
    let has_ended = fleet.script.lock().unwrap().owners.iter().any(|(_, shard)| !shard.term().is_valid());
    assert!(has_ended, "the leases are free before the service's timeout");
}

#[test]
fn health_names_an_owner_whose_application_hangs() {
    let mut fleet = Fleet::blockable(2);
    let key = fleet.key_at(3);
    let hung = fleet.health().shards[0].members[0].clone();
    fleet.world.block_application(3);
    fleet.world.run_for(P + S);
    let health = fleet.health();
    assert_eq!((health.shards[0].unowned, health.shards[0].members[0].owned), (hung.owned, 0));
    let shard = fleet.caller.shard_of(&key);
    assert!(
        health.to_string().contains(&format!("{}, group \"counts\": it announces shard {shard} ", hung.node)),
        "{health}"
    );

    // A member that does not vote learns it from the stand-in.
    fleet.outage(&key);
    fleet.world.run_for(3 * P);
    let health = fleet.health_at(4).to_string();
    assert!(health.contains(&format!("shard {shard}: {} does not take it over", hung.node)), "{health}");

    fleet.world.resume(3);
    // The stand-in's circuit breaker stays open for 30 s.
    fleet.world.run_for(30 * S + P);
    let group = fleet.health().shards.remove(0);
    assert!(group.problems.is_empty() && group.members[0].owned == hung.owned, "{group:?}");
}

#[test]
fn a_restarted_voter_does_not_doubt_the_owners() {
    let mut fleet = Fleet::new(2, false);
    fleet.world.crash(1);
    fleet.world.start(1, &[0]);
    fleet.world.run_for(S);
    for _ in 0..150 {
        fleet.world.run_for(100 * MS);
        assert_eq!(fleet.health_at(1).shards[0].problems, []);
    }
}

#[test]
fn health_names_a_shard_whose_handler_hangs_while_its_caller_waits() {
    let mut fleet = Fleet::new(1, false);
    let caller = fleet.caller.clone();
    fleet.world.spawn_on(0, async move { drop(caller.ask("k", Ask::Hang, 4 * P).await) });
    fleet.world.run_for(3 * P);
    let health = fleet.health();
    let words = format!("shard {}: a request has run for over 6.3s", fleet.caller.shard_of("k"));
    assert!(health.shards[0].unowned == 1 && health.to_string().contains(&words), "{health}");
    fleet.world.run_for(2 * P);
    assert_eq!(fleet.health().shards[0].problems, []);
}

#[test]
fn every_shard_of_a_member_that_hangs_is_rescued_although_its_breaker_opens() {
    let mut fleet = Fleet::blockable(2);
    fleet.world.block_application(3);
    fleet.world.run_for(P);
    for key in fleet.keys() {
        // One request finds the owner silent, and the next makes the stand-in ask for the lease.
        assert!((0..3).any(|_| fleet.ask(&key, Ask::Count, 2 * S).is_ok()), "{}", fleet.health());
    }
}
