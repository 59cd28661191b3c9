//! Members that hold names without voting, single attempts, and the recovery of a roster.

use cluster_manager::leaders::StopReason;
use cluster_manager::{LeadError, Term};

use super::operations::three_vote;
use super::{MS, Office, P, S, roster};
use crate::clocks::health;

#[test]
fn any_member_holds_a_name_and_every_member_knows_it() {
    let mut office = Office::with(6, three_vote);
    for i in [4, 5] {
        office.campaign(i, None);
        office.watch(P + S);
    }
    let name = office.world.name(4).clone();
    for i in 0..6 {
        assert_eq!(office.ask(i, |cluster| cluster.leader_of("job")).map(|leader| leader.node), Some(name.clone()));
        assert_eq!(
            office.ask(i, |cluster| cluster.keys().scan("")),
            [],
            "announcements are not the application's keys"
        );
        assert_eq!(office.problems(i), "");
    }
    let mut watch = office.ask(3, |cluster| cluster.watch_leader("job"));
    assert!(office.world.block_on(watch.changed()).unwrap().is_some());
    office.world.leave(4);
    assert!(office.hand_over(4) <= 50 * MS);
    let next = office.world.block_on(async { tokio::time::timeout(S, watch.changed()).await });
    assert_ne!(next.unwrap().unwrap().map(|leader| leader.node), Some(name));
}

#[test]
fn a_member_that_is_joining_waits_to_hear_of_the_voters() {
    let mut office = Office::with(4, three_vote);
    office.world.crash(3);
    office.watch(P + S);
    office.world.start(3, &[0]);
    // Until its join has begun, it is a cluster of its own.
    office.world.run_for(MS);
    let cluster = office.world.cluster(3).clone();
    assert!(cluster.membership().voters().is_empty());
    let found = office.world.block_on(async { tokio::time::timeout(S, cluster.membership().find_voters()).await });
    assert_eq!(found.unwrap(), roster(0..3).voters());
}

#[test]
fn a_member_without_voters_waits_and_says_why() {
    let mut office = Office::with(2, |_, _| {});
    office.campaign(1, None);
    office.watch(P);
    assert!(office.problems(1).contains("no roster is in force"), "{}", office.problems(1));
    office.ask(0, |cluster| cluster.set_roster(roster([0])).unwrap());
    assert!(office.hand_over(0) < 2 * S);
}

#[test]
fn a_single_attempt_gets_a_free_name_or_names_the_holder_or_the_missing_voters() {
    let mut office = Office::with(5, three_vote);
    office.campaign(4, None);
    office.watch(P + S);
    let attempt = |office: &mut Office, i: usize, name: &str| {
        let cluster = office.world.cluster(i).clone();
        let outcome = office.world.block_on(cluster.try_hold(name, |_| async {}));
        office.watch(50 * MS);
        outcome
    };
    let taken = LeadError::Taken { name: "job".into(), holder: office.world.name(4).clone() };
    for i in 0..5 {
        assert_eq!(attempt(&mut office, i, "free"), Ok(()));
        assert_eq!(attempt(&mut office, i, "job"), Err(taken.clone()));
    }
    (1..3).for_each(|i| office.world.crash(i));
    for i in [0, 3] {
        assert_eq!(attempt(&mut office, i, "free"), Err(LeadError::NoQuorum { missing: roster(1..3).voters().into() }));
    }
}

#[test]
fn a_lost_majority_is_reported_and_one_call_recovers() {
    let mut office = Office::with(6, three_vote);
    office.campaign(5, None);
    office.watch(P + S);
    (1..3).for_each(|i| office.world.crash(i));
    office.watch(P + S);
    let advice = format!("cluster recover NEW_ROSTER --stopped {}", roster(1..3));
    assert!(office.problems(0).contains(&advice), "{}", office.problems(0));
    assert!(!health(&mut office.world, 5).quorum.unwrap().has_majority());

    let cluster = office.world.cluster(0).clone();
    let floor = 7_000_000_000_000_000;
    office.world.block_on(cluster.recover_roster(roster([0, 3, 4]), roster(1..3).voters(), Some(floor))).unwrap();
    assert!(office.hand_over(0) < 2 * S);
    assert!(office.ask(5, |cluster| cluster.term_of("job")).unwrap().token() > floor);
    assert_eq!(cluster.roster(), Some(roster([0, 3, 4])));
    (1..3).for_each(|i| office.world.start(i, &[0]));
    office.watch(3 * P);
    assert_eq!((office.leader(), office.terms()), (Some(5), 2));
    assert!(office.problems(1).contains("if its setting is out of date"), "{}", office.problems(1));
}

#[test]
fn a_job_learns_that_it_stops_for_a_change_of_roster() {
    let mut office = Office::with(4, three_vote);
    let cluster = office.world.cluster(3).clone();
    let voters = [0, 1, 2].map(|i| office.world.cluster(i).clone());
    let job = async |term: Term| {
        voters.iter().for_each(|voter| voter.set_roster(roster(0..2)).unwrap());
        term.stopping().await;
        term.stop_reason()
    };
    let reason = office.world.block_on(async { tokio::time::timeout(3 * P, cluster.hold("job", job)).await });
    assert_eq!(reason, Ok(Ok(Some(StopReason::RosterChange))));
}

#[test]
fn a_promise_keeps_the_name_after_its_job_unless_it_is_cleared() {
    for clears in [false, true] {
        let mut office = Office::with(4, three_vote);
        let cluster = office.world.cluster(3).clone();
        let job = async |term: Term| {
            assert_eq!(term.promise(2 * S), 2 * S);
            if clears {
                term.clear_promises();
            }
            term
        };
        let held = office.world.block_on(async { tokio::time::timeout(3 * P, cluster.hold("job", job)).await });
        assert!(office.ask(3, |_| held.unwrap().unwrap().promise(S)).is_zero());
        let again = office.world.block_on(cluster.try_hold("job", |_| async {}));
        assert_eq!(matches!(again, Err(LeadError::Taken { .. })), !clears);
        office.campaign(0, None);
        let expected = if clears { MS..50 * MS } else { 2 * S..3 * S };
        let took = office.hand_over(3);
        assert!(expected.contains(&took), "{took:?}");
    }
}
