//! Leaders under what operators and applications do: restarts, lost files, full disks, hangs and busy names.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::ClusterConfig;
use cluster_testkit::net::{Latency, LinkModel};

use super::{MS, Office, P, S, but, roster};
use crate::clocks::health;

pub(super) fn three_vote(i: usize, config: &mut ClusterConfig) {
    config.roster = (i < 3).then(|| roster(0..3));
}

#[test]
fn followers_that_restart_when_the_last_is_ready_end_no_term() {
    let (mut office, leader) = Office::elected(3, three_vote);
    for other in but(leader, 3) {
        office.world.crash(other);
        office.world.start(other, &[leader]);
        assert!((0..200).any(|_| {
            office.watch(50 * MS);
            health(&mut office.world, other).is_ready()
        }));
    }
    office.watch(2 * P);
    assert_eq!((office.leader(), office.terms()), (Some(leader), 1));
}

#[test]
fn the_first_voter_of_a_new_cluster_becomes_ready_alone() {
    let mut office = Office::with(1, three_vote);
    office.watch(P + S);
    assert!(health(&mut office.world, 0).is_ready());
}

#[test]
fn a_voter_without_its_file_does_not_revive_a_replaced_roster() {
    let mut office = Office::with(4, |_, _| {});
    (0..3).for_each(|i| office.campaign(i, roster(0..3)));
    office.watch(10 * S);
    office.world.partition(&[2], &[0, 1, 3]);
    for i in [0, 1, 3] {
        office.ask(i, |cluster| cluster.set_roster(roster([0, 1, 3])).unwrap());
    }
    office.watch(2 * P);
    office.world.crash(0);
    office.world.wipe(0);
    office.world.heal();
    office.world.partition(&[0, 2], &[1, 3]);
    office.world.start(0, &[2]);
    office.campaign(0, roster([0, 1, 3]));
    office.watch(4 * P);
    assert_eq!(office.leader(), Some(1));
    assert!(office.problems(0).contains("this voter does not vote"), "{}", office.problems(0));
}

#[test]
fn a_leader_whose_application_hangs_is_replaced_and_does_not_take_the_name_again() {
    let (mut office, leader) = Office::elected(3, three_vote);
    office.world.block_application(leader);
    assert!(office.hand_over(leader) <= P + S);
    let successor = office.leader().unwrap();
    office.world.leave(successor);
    assert!(office.hand_over(successor) < S);
}

#[test]
fn a_waiter_whose_application_hangs_delays_the_others_only_once() {
    let mut office = Office::with(3, three_vote);
    for i in 0..3 {
        office.campaign(i, roster(0..3));
        office.watch(P + S);
    }
    office.world.block_application(1);
    office.world.leave(0);
    assert!(office.hand_over(0) <= P + S);
    assert_eq!(office.leader(), Some(2));
}

#[test]
fn locks_resume_soon_after_full_disks_have_room() {
    let mut office = Office::with(3, |_, _| {});
    (0..3).for_each(|i| office.world.set_disk(i, Duration::ZERO, true));
    (0..3).for_each(|i| office.campaign(i, roster(0..3)));
    office.watch(70 * S);
    assert!(office.terms() == 0 && office.problems(0).contains("cannot be written"), "{}", office.problems(0));
    (0..3).for_each(|i| office.world.set_disk(i, Duration::ZERO, false));
    office.watch(15 * S);
    assert!(office.leader().is_some());
}

/// Takes a name again and again, and notes each turn.
fn take_turns(office: &mut Office, i: usize, name: String, turns: &Arc<Mutex<Vec<usize>>>, caller: usize) {
    let cluster = office.world.cluster(i).clone();
    let turns = Arc::clone(turns);
    office.world.spawn_on(i, async move {
        let work = || tokio::time::sleep(100 * MS + 7 * MS * u32::try_from(caller).unwrap());
        while cluster.lead(&name, &roster(0..3), |_| work()).await.is_ok() {
            turns.lock().unwrap().push(caller);
        }
    });
}

#[test]
fn two_waiters_on_one_node_do_not_shut_out_a_third() {
    let mut office = Office::with(3, three_vote);
    office.watch(P + S);
    let turns = Arc::default();
    [0, 0, 2].into_iter().enumerate().for_each(|(caller, i)| take_turns(&mut office, i, "x".into(), &turns, caller));
    office.watch(4 * S);
    let turns = turns.lock().unwrap();
    assert!(turns.len() > 27 && turns.windows(4).all(|four| (0..3).all(|caller| four.contains(&caller))), "{turns:?}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_distant_node_gets_a_free_name_while_others_are_busy() {
    let mut office = Office::with(3, three_vote);
    office.world.set_link(LinkModel { latency: Latency::Constant(75 * MS), ..LinkModel::lan() });
    office.watch(P + 3 * S);
    let turns = Arc::default();
    (0..16).for_each(|n| take_turns(&mut office, 0, format!("busy {n}"), &turns, n));
    office.watch(3 * S);
    office.campaign(2, roster(0..3));
    assert!(office.hand_over(0) < 500 * MS);
    assert!(turns.lock().unwrap().len() > 100);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_voter_that_cannot_write_is_unready_and_missing_but_renews_its_grants() {
    // Its own restart makes it write, and so does that of another voter.
    for restarted in [1, 2] {
        let mut office = Office::with(4, three_vote);
        office.campaign(3, None);
        office.watch(2 * P);
        office.world.set_disk(1, Duration::ZERO, true);
        office.world.crash(restarted);
        office.world.start(restarted, &[0]);
        office.watch(P + S);
        let name = office.world.name(1).clone();
        for i in 0..4 {
            let health = health(&mut office.world, i);
            assert_eq!(health.is_ready(), i != 1, "node {i}");
            assert_eq!(health.quorum.unwrap().missing, std::slice::from_ref(&name), "node {i}");
            assert!(office.problems(i).contains(&format!("voter {name} cannot write")), "node {i}");
        }
        office.world.crash(0);
        office.watch(2 * P);
        assert_eq!((office.leader(), office.terms()), (Some(3), 1));
        office.world.set_disk(1, Duration::ZERO, false);
        office.watch(61 * S);
        assert!(health(&mut office.world, 1).is_ready());
        assert!(health(&mut office.world, 3).quorum.unwrap().answering.contains(&name));
    }
}
