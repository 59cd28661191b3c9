//! All schedules of up to two steps on three nodes. `cargo xtask sim leaders` plays three steps on two to five.

use cluster_sim::leaders::{Majority, PACES, Schedule, Step, Trial};
use cluster_sites::internal::Bug;

fn first_finding(trial: &Trial, nodes: usize) -> Option<String> {
    Schedule::all(nodes, 2).iter().find_map(|schedule| trial.play(schedule).err())
}

#[test]
fn no_schedule_gives_a_roster_two_leaders_or_two_views() {
    for pace in PACES {
        assert_eq!(first_finding(&Trial::new(Majority::OfRoster, pace), 3), None);
    }
}

#[test]
fn no_schedule_gives_the_expected_members_two_views() {
    assert_eq!(first_finding(&Trial::new(Majority::OfExpected, PACES[1]), 3), None);
}

/// Among the schedules of three cuts, heals and restarts, to save time.
#[test]
fn the_enumeration_finds_each_planted_bug() {
    let mut schedules = Schedule::all(3, 3);
    schedules.retain(|schedule| {
        let is_kept = |step: &Step| matches!(step, Step::Cut(_) | Step::Heal | Step::Restart(_));
        matches!(schedule.steps[0], Step::Cut(_)) && schedule.steps.iter().all(is_kept)
    });
    for (bug, pace, found) in [
        (Bug::MinorityElects, PACES[0], "both"),
        (Bug::GrantsAfterRestart, PACES[0], "both"),
        (Bug::EndorsesAnyone, PACES[1], "both in good standing"),
    ] {
        let _planted = bug.plant();
        let trial = Trial::new(Majority::OfRoster, pace);
        let finding = schedules.iter().find_map(|schedule| trial.play(schedule).err());
        assert!(finding.as_ref().is_some_and(|finding| finding.contains(found)), "{bug:?}: {finding:?}");
    }
}
