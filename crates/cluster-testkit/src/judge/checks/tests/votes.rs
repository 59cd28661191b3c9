//! Verdicts that the vote rule forbids are found, and those that it allows are not.

use std::time::Duration;

use self::told::{ScriptedWorld, failed, member, s};

use super::super::*;
use super::{ANSWERED, VOTES, checks, cluster, told};
use crate::scenario::{Act, PathFault};

/// A node that is isolated excuses no verdicts but its own.
#[test]
fn a_wrong_verdict_is_found_even_while_a_third_node_is_partitioned() {
    let told = ScriptedWorld::of(5).wrong(s(30), 1, 3);
    let cut = cluster(5).at(s(20), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(40), Act::Heal);
    assert_eq!(checks(&cut, &told), [ANSWERED], "3 is cut off from 0, and 1 hears 3");
    let one_way = cluster(5).at(s(20), Act::Cut { from: vec![3], to: vec![0] }).at(s(40), Act::Heal);
    assert_eq!(checks(&one_way, &told), [ANSWERED], "0 does not hear 3 and tells 1, but 3 can answer");
    let healed = cluster(5).at(s(10), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(29), Act::Heal);
    assert_eq!(checks(&healed, &told), [ANSWERED], "who comes back convinces nobody");
}

/// A node that is isolated from all others has one vote against each.
#[test]
fn a_verdict_of_one_who_is_alone_needs_six_times_p() {
    let cut = |until| cluster(5).at(s(20), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(until), Act::Heal);
    assert!(checks(&cut(59), &ScriptedWorld::of(5).wrong(s(58), 0, 3)).is_empty());
    assert_eq!(checks(&cut(56), &ScriptedWorld::of(5).wrong(s(55), 0, 3)), [VOTES], "35 seconds are not 6 P");
    // The others are four nodes that agree, so P is enough.
    assert!(checks(&cut(29), &ScriptedWorld::of(5).wrong(s(28), 1, 0)).is_empty());
    assert_eq!(checks(&cut(24), &ScriptedWorld::of(5).wrong(s(23), 1, 0)), [VOTES], "three seconds are not");
}

/// A node may repeat an allowed verdict of another node if it could have heard of it, and only then.
#[test]
fn a_verdict_of_another_counts_where_it_could_be_heard() {
    // 0 is cut off from the others. 1 declares it failed, and 2 repeats the verdict.
    let apart = cluster(5).at(s(20), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(29), Act::Heal);
    let mut told = ScriptedWorld::of(5).wrong(s(28), 1, 0);
    told.say(Duration::from_millis(28_100), 2, failed(0));
    told.say(Duration::from_millis(29_400), 2, EventKind::Alive(member(0, State::Alive, 2)));
    told.say(s(30), 2, EventKind::Merged { members: 1 });
    assert!(checks(&apart, &told).is_empty());
    let late = ScriptedWorld::of(5).wrong(s(28), 1, 0).wrong(s(35), 2, 0);
    assert_eq!(checks(&apart, &late), [ANSWERED], "six seconds after the heal it could have answered");
}

/// A voter that has booted since knows of no sign of life. It takes over the silence that it was told of, and starts no
/// new one.
#[test]
fn a_voter_that_has_booted_meanwhile_puts_no_verdict_off() {
    let scenario = |cut_at| {
        cluster(3)
            .at(s(10), Act::Crash(2))
            .at(s(cut_at), Act::Split(vec![0], vec![1, 2]))
            .at(s(25), Act::Start { node: 2, seeds: vec![1] })
            .at(s(40), Act::Heal)
    };
    let mut told = ScriptedWorld::three().wrong(s(28), 1, 0);
    told.say(s(17), 0, failed(2));
    told.say(s(17), 1, failed(2));
    let votes = |cut_at| checks(&scenario(cut_at), &told).into_iter().filter(|check| *check == VOTES).count();
    assert_eq!(votes(11), 0, "1 has heard nothing for 17 s, and 2 since it booted");
    assert_eq!(votes(25), 1, "three seconds are too few for either");
}

fn early(scenario: &Scenario, by: usize, about: usize, at_ms: u64) -> usize {
    let mut told = ScriptedWorld::of(scenario.nodes());
    told.say(Duration::from_millis(at_ms), by, failed(about));
    checks(scenario, &told).into_iter().filter(|check| *check == VOTES).count()
}

/// An observer that was stopped when the subject fell silent has lost no turn by that: the last sign of life is as old
/// as the others say.
#[test]
fn a_node_paused_when_the_subject_fell_silent_excuses_no_early_verdict() {
    let scenario = cluster(5).at(s(19), Act::Pause(4)).at(s(20), Act::Crash(2)).at(s(23), Act::Resume(4));
    assert_eq!(early(&scenario, 0, 2, 23_500), 1, "three and a half seconds");
}

/// The subject is gone for four seconds only. But its turns were lost, and no voter has read a packet of it for longer.
#[test]
fn a_silence_counts_from_the_last_packet_that_a_voter_has_read() {
    let scenario = cluster(3).at(s(20), Act::Crash(2));
    let is_early = |last_packet_ms| {
        let mut told = ScriptedWorld::three().talking(3, |at, from, _| from != 2 || at <= last_packet_ms);
        told.say(s(24), 0, failed(2));
        checks(&scenario, &told).contains(&VOTES)
    };
    assert_eq!([is_early(17_700), is_early(17_800)], [false, true]);
}

/// 0 was cut off long ago, and has refuted the verdict. Now it pauses for three seconds.
#[test]
fn a_refuted_verdict_excuses_no_later_one() {
    let scenario = cluster(3).at(s(20), Act::Pause(0)).at(s(29), Act::Resume(0)).at(s(60), Act::Pause(0));
    let mut told = ScriptedWorld::three().wrong(s(28), 1, 0);
    let evidence = cluster_types::Evidence::bare(Accusation::Gossip);
    told.say(s(63), 2, EventKind::Failed(member(0, State::Failed, 2), evidence));
    assert!(checks(&scenario.at(s(64), Act::Resume(0)), &told).contains(&VOTES));
}

/// Only the node with the expired certificate is excused, and only for missing new links.
#[test]
fn a_lock_of_one_excuses_nobody_else() {
    let locked = cluster(4).at(s(10), Act::Rotate { node: 3, valid_s: 5 }).at(s(30), Act::Crash(2));
    let told = ScriptedWorld::of(4);
    let late = checks(&locked, &told).into_iter().filter(|check| check.starts_with("a death is known")).count();
    assert!(late > 0, "0 and 1 do not know that 2 is dead");
}

#[test]
fn a_verdict_on_one_that_is_stopped_again_and_again_counts_from_its_last_contact() {
    let mut scenario = cluster(3);
    for n in 0..5 {
        scenario = scenario.at(s(20 + 4 * n), Act::Pause(2)).at(s(23 + 4 * n), Act::Resume(2));
    }
    assert_eq!(
        checks(&scenario, &ScriptedWorld::three().wrong(Duration::from_millis(40_500), 0, 2)),
        [VOTES],
        "stopped for three seconds"
    );
}

/// 1 cannot hear that 2 has heard 0 again, so the earlier vote of 2 still counts for 1.
#[test]
fn a_withdrawn_vote_stands_where_the_withdrawal_cannot_arrive() {
    let scenario = |deaf_until| {
        cluster(3)
            .at(s(20), Act::Fault { id: 1, from: vec![0], to: vec![1, 2], fault: PathFault::Cut })
            .at(s(23), Act::Fault { id: 2, from: vec![0, 2], to: vec![1], fault: PathFault::Cut })
            .at(s(24), Act::Mend(1))
            .at(s(deaf_until), Act::Mend(2))
    };
    let told = ScriptedWorld::three().wrong(s(27), 1, 0);
    assert!(checks(&scenario(28), &told).is_empty());
    let late = ScriptedWorld::three().wrong(Duration::from_millis(28_500), 1, 0);
    assert_eq!(checks(&scenario(25), &late), [ANSWERED], "2 could say so for four seconds");
}

/// 1 runs for 30 ms in every 500, from before the death of 2.
#[test]
fn a_starved_voter_counts_once_it_has_run_for_long_enough_in_all() {
    let starved = |turns: u64| {
        let ms = Duration::from_millis;
        let scenario = cluster(3).at(s(19), Act::Pause(1)).at(s(20), Act::Crash(2));
        let turns = (0..turns).map(|turn| 20_500 + 500 * turn);
        turns.fold(scenario, |scenario, at| scenario.at(ms(at), Act::Resume(1)).at(ms(at + 30), Act::Pause(1)))
    };
    assert_eq!([3, 4].map(|turns| early(&starved(turns), 0, 2, 27_000)), [1, 0]);
}

/// 0 leaves while it is cut off. 1 has declared 2 failed, and 0 says the same.
#[test]
fn a_node_that_leaves_may_repeat_a_verdict_only_if_it_has_just_read_a_packet() {
    let cut = Act::Split(vec![0], vec![1, 2, 3, 4]);
    let scenario = cluster(5).at(s(19), cut).at(s(20), Act::Crash(2)).at(s(26), Act::Leave(0)).at(s(28), Act::Heal);
    let is_found = |reads: bool| {
        let mut told = ScriptedWorld::of(5).talking(5, |at, from, to| reads && (at, from, to) == (29_000, 1, 0));
        told.say(s(27), 1, failed(2));
        told.say(s(29), 0, failed(2));
        checks(&scenario, &told).contains(&VOTES)
    };
    assert_eq!([is_found(true), is_found(false)], [false, true]);
}

/// 0 is cut off until all the others have been told to leave. 1 has declared 2 failed, and 0 says the same.
#[test]
fn the_verdict_of_a_node_that_is_leaving_may_be_repeated_only_after_a_later_packet_of_that_node() {
    let cut = cluster(5).at(s(19), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(20), Act::Crash(2));
    let scenario = [1, 3, 4].iter().fold(cut, |scenario, node| scenario.at(s(28), Act::Leave(*node)));
    let scenario = scenario.at(s(29), Act::Heal);
    let is_found = |packet: (u64, usize, usize)| {
        let mut told = ScriptedWorld::of(5).talking(5, |at, from, to| (at, from, to) == packet);
        told.say(s(27), 1, failed(2));
        told.say(s(31), 0, failed(2));
        checks(&scenario, &told).contains(&VOTES)
    };
    assert!(!is_found((30_000, 1, 0)));
    assert!(is_found((18_000, 1, 0)), "the packet is older than the verdict");
    assert!(is_found((32_000, 1, 0)), "the packet comes too late");
    assert!(is_found((30_000, 3, 0)), "its sender has declared nothing");
}

#[test]
fn a_node_that_is_leaving_votes_and_judges_by_the_packets_that_it_has_read() {
    // The last packet of 0 is read at 20 s at the latest, and the others go on talking.
    for leaving in [&[1][..], &[2, 3, 4]] {
        let split = cluster(5).at(s(20), Act::Split(vec![0], vec![1, 2, 3, 4]));
        let scenario = leaving.iter().fold(split, |scenario, node| scenario.at(s(20), Act::Leave(*node)));
        let objections = |at_s, others_talk: bool| {
            let passes = |at_ms, from, to| at_ms <= 20_000 || (others_talk && from != 0 && to != 0);
            let mut told = ScriptedWorld::of(5).talking(5, passes);
            told.say(s(at_s), 1, failed(0));
            checks(&scenario, &told).into_iter().filter(|check| *check == VOTES).count()
        };
        assert_eq!([objections(27, true), objections(25, true), objections(27, false)], [0, 1, 1], "{leaving:?}");
    }
}

#[test]
fn a_node_that_is_leaving_counts_the_vote_of_a_newcomer_that_has_never_heard_the_subject() {
    let start = Act::Start { node: 2, seeds: vec![1] };
    let scenario = cluster(2).at(s(20), Act::Split(vec![0], vec![1])).at(s(20), Act::Leave(1)).at(s(21), start);
    let objections = |newcomer_talks: bool| {
        let passes = |at_ms, from: usize, to: usize| match (from.min(to), from.max(to)) {
            (0, 1) => at_ms <= 20_000,
            (1, 2) => newcomer_talks && at_ms >= 21_000,
            _ => false,
        };
        let mut told = ScriptedWorld::three().talking(3, passes);
        told.say(s(27), 1, failed(0));
        checks(&scenario, &told).into_iter().filter(|check| *check == VOTES).count()
    };
    assert_eq!([objections(true), objections(false)], [0, 1]);
}

#[test]
fn a_node_that_has_left_has_no_vote() {
    let scenario = cluster(3).at(s(10), Act::Leave(2)).at(s(54), Act::Split(vec![0], vec![1]));
    let passes = |at_ms, from, to| {
        at_ms
            < if from != 2 && to != 2 {
                54_000
            } else if from == 0 {
                10_000
            } else {
                11_000
            }
    };
    let mut told = ScriptedWorld::three().talking(3, passes);
    told.say(s(11), 1, EventKind::Left(member(2, State::Left, 1)));
    told.say(s(55), 1, failed(0));
    assert!(checks(&scenario, &told).contains(&VOTES));
}

#[test]
fn nobody_has_to_know_of_the_death_of_a_node_that_has_met_nobody() {
    let scenario = cluster(3).at(s(10), Act::Start { node: 3, seeds: Vec::new() }).at(s(20), Act::Crash(3));
    let is_missed =
        |told: &ScriptedWorld| checks(&scenario, told).contains(&"a death is known as soon as the rule allows");
    let mut told = ScriptedWorld::of(4);
    told.reports.retain(|report| report.by != 3 && report.kind.node() != Some(&crate::world::name_of(3)));
    assert!(!is_missed(&told));
    told.say(s(11), 0, EventKind::Joined(member(3, State::Alive, 1)));
    assert!(is_missed(&told));
}
