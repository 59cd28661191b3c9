//! Bugs planted into the core, the pool and the loop. Within three seeds of the scenario for it, the check for it must
//! find each; without a bug, no check finds anything.

use std::collections::BTreeSet;

use cluster_sim::bugs::{IN_THE_ENGINE, SHOWN, Shown};
use cluster_sim::catalogue::entry;
use cluster_sites::internal::Bug;
use cluster_testkit::play::run;
use cluster_testkit::scenario::Level;

/// The number of seeds of each scenario that may be needed.
const SEEDS: u64 = 3;

/// The checks that fail with one seed of a scenario.
fn checks(scenario: &str, level: Level, seed: u64) -> BTreeSet<&'static str> {
    let schedule = entry(scenario).unwrap().scenario(seed);
    run(&schedule, level, seed).findings.iter().map(|finding| finding.check).collect()
}

/// Asserts that each of these bugs is found by its own check; if not, lists the checks that failed.
fn assert_found(among: &[Bug]) {
    let mut some = false;
    for Shown { bug, scenario, level, check } in SHOWN.iter().filter(|shown| among.contains(&shown.bug)) {
        let _planted = bug.plant();
        let mut others = BTreeSet::new();
        let found = (1..=SEEDS).any(|seed| {
            others.append(&mut checks(scenario, *level, seed));
            others.contains(check)
        });
        assert!(found, "{bug:?} in {scenario} is not found by {check:?}, but by {others:?}");
        some = true;
    }
    assert!(some, "no mistake is looked for");
}

#[test]
fn without_a_mistake_nothing_is_found() {
    let stages: BTreeSet<(&str, Level)> = SHOWN.iter().map(|shown| (shown.scenario, shown.level)).collect();
    for (scenario, level) in stages {
        // Nearly all bugs are found with the first seed. CI runs ten seeds of each scenario.
        assert_eq!(checks(scenario, level, 1), BTreeSet::new(), "{scenario}");
    }
}

const LOSSES: [Bug; 2] = [Bug::KeepsLinkToDeadLife, Bug::StreamsShareCredit];

#[test]
fn every_mistake_in_the_pool_is_found_within_three_seeds() {
    let others: Vec<Bug> = Bug::POOL.iter().copied().filter(|bug| !LOSSES.contains(bug)).collect();
    assert_found(&others);
}

#[test]
fn every_loss_between_living_processes_is_found_within_three_seeds() {
    assert_found(&LOSSES);
}

#[test]
fn every_mistake_in_the_loop_is_found_within_three_seeds() {
    assert_found(Bug::MANAGER);
}

/// Bugs of the core that the engine test finds, too: refutations, rings and leaves.
#[test]
fn mistakes_in_what_the_core_says_are_found_within_three_seeds() {
    assert_found(&IN_THE_ENGINE[..4]);
}

/// The same for timing, and for a bug that makes a quiet cluster send too much.
#[test]
fn mistakes_in_when_the_core_speaks_are_found_within_three_seeds() {
    assert_found(&IN_THE_ENGINE[4..]);
}

/// Bugs that concern votes, metadata, addresses and events.
#[test]
fn mistakes_that_the_judge_alone_can_see_are_found_within_three_seeds() {
    let others: Vec<Bug> = Bug::MEMBERSHIP.iter().copied().filter(|bug| !IN_THE_ENGINE.contains(bug)).collect();
    assert_found(&others);
}
