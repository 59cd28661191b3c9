//! Reports that the packets contradict are found, and the same reports with other packets are not.

use cluster_types::Evidence;

use super::super::*;
use super::told::{ScriptedWorld, failed, member, s};
use super::{checks, cluster};
use crate::judge::oracle::{HEARD, KNOWN, SIGN};

#[test]
fn a_verdict_is_found_if_a_majority_has_heard_its_subject_and_its_judge_reaches_a_majority() {
    let is_found = |subject_talks_until, judge_has: usize| {
        let passes = |at, from: usize, to: usize| match (from.min(to), from.max(to)) {
            (0, other) => other <= judge_has,
            (_, 4) => at <= subject_talks_until,
            _ => true,
        };
        checks(&cluster(5), &ScriptedWorld::of(5).talking(5, passes).wrong(s(30), 0, 4)).contains(&HEARD)
    };
    assert_eq!([is_found(25_000, 2), is_found(24_900, 2), is_found(25_000, 1)], [true, false, false]);
}

#[test]
fn a_death_that_stays_unknown_is_found_at_a_node_that_reaches_a_majority() {
    let is_found = |known_s, judge_has: usize| {
        let passes = |at, from: usize, to: usize| (from.max(to) < 4 || at < 20_000) && (to > 0 || from <= judge_has);
        let mut told = ScriptedWorld::of(5).talking(5, passes);
        (1..4).for_each(|by| told.say(s(27), by, failed(4)));
        told.say(s(known_s), 0, failed(4));
        checks(&cluster(5).at(s(20), Act::Crash(4)), &told).contains(&KNOWN)
    };
    assert_eq!([is_found(39, 2), is_found(38, 2), is_found(39, 1)], [true, false, false]);
}

/// 0 is cut off from 20 s to 40 s, and then hears only 1.
#[test]
fn a_member_that_is_reported_alive_is_found_unless_its_reporter_has_heard_one_who_holds_it_alive() {
    let is_found = |has_failed_at_1: bool, incarnation| {
        let passes = |at, from, to| at < 20_000 || (at >= 40_000 && from + to == 1);
        let mut told = ScriptedWorld::three().talking(3, passes);
        told.say(s(23), 0, EventKind::Suspected(member(2, State::Suspect, 1), Evidence::bare(Accusation::Phi)));
        has_failed_at_1.then(|| told.say(s(32), 1, failed(2)));
        told.say(s(41), 0, EventKind::Alive(member(2, State::Alive, incarnation)));
        checks(&cluster(3), &told).contains(&SIGN)
    };
    assert_eq!([is_found(true, 1), is_found(false, 1), is_found(true, 2)], [true, false, false]);
}

/// 4 is heard until 26 s. What it reads at that time it can answer; what it only reads later, it cannot.
#[test]
fn a_node_that_is_deaf_and_then_mute_has_exchanged_no_packets() {
    let is_found = |reads_from| {
        let passes = |at, from, to| (from != 4 || at <= 26_000) && (to != 4 || at >= reads_from);
        checks(&cluster(5), &ScriptedWorld::of(5).talking(5, passes).wrong(s(30), 0, 4)).contains(&HEARD)
    };
    assert_eq!([is_found(26_000), is_found(26_100)], [true, false]);
}

/// 4 exchanges packets with 2 and 3 until 26 s, and 0 with 1 and 2 all the time. Only 2 could tell 0.
#[test]
fn a_witness_that_has_restarted_counts_only_from_its_restart() {
    let is_found = |restart_s| {
        let passes = |at, from: usize, to: usize| match (from.min(to), from.max(to)) {
            (0, other) => other <= 2,
            (other, 4) => other >= 2 && at <= 26_000,
            _ => true,
        };
        let again = Act::Start { node: 2, seeds: vec![0] };
        let scenario = cluster(5).at(s(restart_s - 1), Act::Crash(2)).at(s(restart_s), again);
        checks(&scenario, &ScriptedWorld::of(5).talking(5, passes).wrong(s(30), 0, 4)).contains(&HEARD)
    };
    assert_eq!([is_found(26), is_found(27)], [true, false]);
}
