//! Draining a member, and what health tells an operator.

use cluster_manager::health::ProblemKind;

use crate::fleet::{Ask, COUNT, Fleet, P, S};

fn shares(fleet: &mut Fleet) -> Vec<usize> {
    fleet.health().shards[0].members.iter().map(|member| member.owned).collect()
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_drain_and_its_end_keep_all_state_and_draining_everyone_stops_nothing() {
    let mut fleet = Fleet::new(2, false);
    fleet.world.run_for(P);
    let even = shares(&mut fleet);
    let steps = [([true, true], even.clone()), ([true, false], vec![0, COUNT as usize]), ([false, false], even)];
    for (round, (drained, expected)) in (1..).zip(steps) {
        for key in fleet.keys() {
            assert_eq!(fleet.ask(&key, Ask::Count, S).unwrap(), 2 * round - 1);
        }
        fleet.world.cluster(3).this_node().set_drained(drained[0]);
        fleet.world.cluster(4).this_node().set_drained(drained[1]);
        fleet.world.run_for(2 * P);
        assert_eq!(shares(&mut fleet), expected);
        assert!(fleet.health_at(3).is_ready());
        for key in fleet.keys() {
            assert_eq!(fleet.ask(&key, Ask::Count, S).unwrap(), 2 * round, "{drained:?}");
        }
    }
}

#[test]
fn a_drained_member_gets_the_state_of_the_last_other_server() {
    let mut fleet = Fleet::new(2, false);
    fleet.world.cluster(3).this_node().set_drained(true);
    fleet.world.run_for(2 * P);
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 1);
    let last = fleet.world.cluster(4).clone();
    assert_eq!(fleet.world.block_on(async move { last.shutdown(20 * S).await }).shards_dropped, 0);
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 2);
}

#[test]
fn a_server_with_another_number_of_shards_relieves_nobody() {
    let mut fleet = Fleet::new(1, false);
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 1);
    fleet.start(4, 2 * COUNT);
    fleet.world.run_for(S);
    fleet.world.cluster(3).this_node().set_drained(true);
    fleet.world.run_for(3 * P);
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 2);
}

#[test]
fn a_caller_reports_a_group_whose_servers_have_all_gone() {
    let mut fleet = Fleet::new(1, false);
    fleet.world.crash(3);
    fleet.world.run_for(3 * P);
    let health = fleet.health();
    assert_eq!(health.shards[0].unowned, COUNT as usize);
    assert!(health.is_ready() && health.diagnose().iter().any(|problem| problem.kind == ProblemKind::SHARDS_UNSERVED));
}

#[test]
fn a_newcomer_that_cannot_load_shows_its_error_once() {
    let mut fleet = Fleet::new(1, false);
    fleet.script.lock().unwrap().broken = Some(4);
    fleet.start(4, COUNT);
    for _ in 0..8 {
        fleet.world.run_for(P / 2);
        let health = fleet.health_at(4).to_string();
        assert_eq!(health.matches("the store is down").count(), 1, "{health}");
    }
}
