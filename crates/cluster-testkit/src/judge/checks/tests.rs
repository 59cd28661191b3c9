//! Each check gets a run that it must object to, and the same run without the fault.

mod oracle;
mod votes;

use std::time::Duration;

use cluster_types::{Accusation, Evidence, Life, Metadata};

use self::told::{ScriptedWorld, failed, link, member, s};
use super::*;
use crate::judge::finding::FINDINGS_A_CHECK_MAX;
use crate::scenario::Act;
use crate::world::{View, name_of};

mod told;

fn checks(scenario: &Scenario, told: &ScriptedWorld) -> Vec<&'static str> {
    check_all(scenario, told, Duration::from_millis(6_300)).iter().map(|finding| finding.check).collect()
}

fn three() -> Scenario {
    Scenario::new("x").cluster(3).then_quiet(s(60))
}

#[test]
fn a_quiet_cluster_breaks_no_promise() {
    let scenario = three().expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(100);
        e.crash_known_within_ms = Some(7_000);
    });
    assert!(checks(&scenario, &ScriptedWorld::three()).is_empty());
}

const ANSWERED: &str = "nobody is declared failed who could have answered";
const VOTES: &str = "a verdict has the votes that it needs";
const AGREE: &str = "all agree at the end";
const BACK: &str = "a returning node is seen alive in time";

#[test]
fn a_verdict_on_the_living_is_found_and_one_on_the_dead_is_not() {
    let mut told = ScriptedWorld::three();
    told.say(s(20), 0, failed(2));
    told.say(s(21), 0, EventKind::Alive(member(2, State::Alive, 2)));
    told.say(s(22), 0, EventKind::Merged { members: 1 });
    assert_eq!(checks(&three(), &told), [ANSWERED]);
    let paused = three().at(s(13), Act::Pause(2)).at(s(20), Act::Resume(2));
    assert!(checks(&paused, &told).is_empty());
    let too_late = three().at(s(16), Act::Pause(2)).at(s(22), Act::Resume(2));
    assert_eq!(checks(&too_late, &told), [VOTES], "four seconds are no cause");
    let long_over = three().at(s(1), Act::Pause(2)).at(s(9), Act::Resume(2)).then_quiet(s(100));
    told.say(s(60), 1, failed(2));
    assert_eq!(checks(&long_over, &told), [ANSWERED; 2], "both come too late");
}

#[test]
fn an_address_that_is_bound_anew_excuses_nobody() {
    let mut told = ScriptedWorld::three();
    told.say(s(20), 0, failed(2));
    told.say(s(21), 0, EventKind::Alive(member(2, State::Alive, 2)));
    told.say(s(22), 0, EventKind::Merged { members: 1 });
    assert_eq!(checks(&three().at(s(13), Act::Rebind(2)), &told), [ANSWERED]);
}

/// The certificate expires at 12 s. From then on, a node without links may be declared failed; a node that still has
/// its links may not.
#[test]
fn a_certificate_that_is_over_ends_new_links_alone() {
    let over = || three().at(s(10), Act::Rotate { node: 2, valid_s: 2 });
    let mut told = ScriptedWorld::three();
    told.say(s(30), 0, failed(2));
    told.states.insert((0, 2), State::Failed);
    assert_eq!(checks(&over(), &told), [ANSWERED], "they are linked");
    let mut lost = ScriptedWorld::three();
    for (by, about) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
        let (node, incarnation) = (name_of(about), Incarnation::from_raw(1));
        lost.say(s(13), by, EventKind::LinkDown { node, incarnation, reason: String::new() });
    }
    lost.say(s(30), 0, failed(2));
    lost.states.insert((0, 2), State::Failed);
    assert!(checks(&over(), &lost).is_empty(), "no link, no new one, and nobody is back at the end");
    assert_eq!(checks(&three(), &lost), [VOTES, AGREE]);
    // With a new certificate in time, the node must also be back in time.
    let renewed = over().at(s(40), Act::Rotate { node: 2, valid_s: 3_600 }).then_quiet(s(60));
    assert_eq!(checks(&renewed, &lost), [BACK, AGREE]);
    lost.say(s(20), 0, link(2));
    assert_eq!(checks(&over(), &lost), ["nobody links with an expired certificate"]);
}

/// The death of 1 needs two votes. One of them is from 2, which could not make new links.
#[test]
fn words_go_over_links_that_there_are() {
    let over = three().at(s(10), Act::Rotate { node: 2, valid_s: 2 }).at(s(20), Act::Crash(1)).then_quiet(s(40));
    let mut told = ScriptedWorld::three();
    for by in [0, 2] {
        told.say(s(27), by, failed(1));
        told.states.insert((by, 1), State::Failed);
    }
    assert!(checks(&over, &told).is_empty(), "{:?}", checks(&over, &told));
}

#[test]
fn events_out_of_order_are_found() {
    let mut twice = ScriptedWorld::three();
    twice.say(s(1), 0, EventKind::Joined(member(1, State::Alive, 1)));
    assert_eq!(checks(&three(), &twice), ["states follow in a legal order"]);
    let mut older = ScriptedWorld::three();
    older.say(s(1), 0, EventKind::Updated(member(1, State::Alive, 0)));
    assert_eq!(checks(&three(), &older), ["incarnations never fall"]);
    let restarted = three().at(s(30), Act::Crash(0)).at(s(31), Act::Start { node: 0, seeds: vec![1] });
    let mut anew = ScriptedWorld::three();
    anew.say(s(32), 0, EventKind::Joined(member(1, State::Alive, 1)));
    assert!(checks(&restarted, &anew).is_empty(), "a new process begins anew");
}

#[test]
fn disagreement_at_the_end_of_a_run_is_found() {
    let mut told = ScriptedWorld::three();
    told.states.insert((1, 2), State::Suspect);
    told.states.remove(&(2, 0));
    assert_eq!(checks(&three(), &told), ["all agree at the end"; 2]);
    let crashed = three().at(s(1), Act::Crash(2));
    assert_eq!(checks(&crashed, &ScriptedWorld::three()), ["all agree at the end"; 2], "two hold the dead to be alive");
}

#[test]
fn a_calm_that_is_broken_is_found() {
    let mut told = ScriptedWorld::three();
    told.say(s(9), 1, EventKind::Suspected(member(2, State::Suspect, 1), Evidence::bare(Accusation::ProbeUnanswered)));
    told.say(s(10), 1, EventKind::Alive(member(2, State::Alive, 2)));
    assert!(checks(&three(), &told).is_empty());
    assert_eq!(checks(&three().expecting(|e| e.calm = true), &told), ["nobody is suspected"]);
}

#[test]
fn with_lifelines_only_a_process_that_was_killed_may_break_the_calm() {
    let mut told = ScriptedWorld::three();
    told.say(s(9), 1, EventKind::Suspected(member(2, State::Suspect, 1), Evidence::bare(Accusation::ProcessEnded)));
    let is_broken = |lifelines, killed_at| {
        let scenario = Scenario { lifelines, ..three() }.at(s(killed_at), Act::Crash(2));
        checks(&scenario.expecting(|e| e.calm = true), &told).contains(&"nobody is suspected")
    };
    assert_eq!([is_broken(true, 9), is_broken(true, 10), is_broken(false, 9)], [false, true, true]);
}

/// A node that stands still counts less silence, which delays the verdict of the others by a limited time.
#[test]
fn a_death_may_be_known_a_little_later_where_a_voter_stands_still() {
    let crashed = Scenario::new("x").cluster(5).at(s(20), Act::Crash(2));
    let pausing = crashed.clone().at(s(21), Act::Pause(4)).at(s(22), Act::Resume(4));
    let late = |scenario: Scenario, known_ms: u64| {
        let mut told = ScriptedWorld::of(5);
        (0..5).filter(|i| *i != 2).for_each(|i| told.say(Duration::from_millis(known_ms), i, failed(2)));
        let found = checks(&scenario.then_quiet(s(60)), &told);
        found.into_iter().filter(|check| *check == "a death is known as soon as the rule allows").count()
    };
    assert_eq!((late(crashed.clone(), 28_200), late(crashed, 29_300)), (0, 4));
    assert_eq!(
        (late(pausing.clone(), 29_300), late(pausing, 30_000)),
        (0, 3),
        "nothing is asked of the one that stood still"
    );
}

#[test]
fn a_crash_or_leave_that_a_member_does_not_learn_of_in_time_is_found() {
    let crashed = three().at(s(20), Act::Crash(2)).expecting(|e| e.crash_known_within_ms = Some(7_000));
    let mut told = ScriptedWorld::three();
    for i in 0..2 {
        told.states.insert((i, 2), State::Failed);
    }
    told.say(Duration::from_millis(26_500), 0, failed(2));
    assert_eq!(checks(&crashed, &told), ["a death is known as soon as the rule allows", "a crash is known to all"]);
    told.say(Duration::from_millis(26_900), 1, failed(2));
    assert!(checks(&crashed, &told).is_empty());
    let left = three().at(s(20), Act::Leave(2)).expecting(|e| e.leave_known_within_ms = Some(500));
    let mut told = ScriptedWorld::three();
    for i in 0..2 {
        told.states.insert((i, 2), State::Left);
        told.say(Duration::from_millis(20_100 + 500 * i as u64), i, EventKind::Left(member(2, State::Left, 2)));
    }
    assert_eq!(checks(&left, &told), ["a leave is known to all"], "one hears of it 600 ms later");
}

#[test]
fn a_meeting_that_takes_too_long_and_a_cost_that_is_too_high_are_found() {
    let scenario = three().expecting(|e| e.met_within_ms = Some(5));
    assert_eq!(checks(&scenario, &ScriptedWorld::three()).len(), FINDINGS_A_CHECK_MAX, "of six");
    let scenario = three().expecting(|e| e.bytes_per_s_max = Some(100.0));
    let told = ScriptedWorld { bytes: 3 * 60 * 101, ..ScriptedWorld::three() };
    assert_eq!(checks(&scenario, &told), ["the cost is bounded"]);
}

fn cluster(nodes: usize) -> Scenario {
    Scenario::new("x").cluster(nodes).then_quiet(s(100))
}

#[test]
fn a_death_that_stays_unknown_is_found_without_being_asked_for() {
    let crashed = cluster(5).at(s(20), Act::Crash(4));
    let mut told = ScriptedWorld::of(5);
    for i in 0..4 {
        told.states.insert((i, 4), State::Failed);
        told.say(Duration::from_millis(26_000 + 2_000 * i as u64), i, failed(4));
    }
    assert_eq!(checks(&crashed, &told), ["a death is known as soon as the rule allows"; 2], "2 and 3 hear of it late");
    // If two of the four are cut off from the judge, its side has two of the three votes that are needed after P, so
    // the death may take 6 P.
    let halves = crashed.at(s(10), Act::Split(vec![0, 1], vec![2, 3])).at(s(40), Act::Heal);
    let found = checks(&halves, &told);
    assert!(!found.contains(&"a death is known as soon as the rule allows"), "{found:?}");
}

#[test]
fn a_member_reported_as_left_without_being_told_to_leave_is_found() {
    let mut told = ScriptedWorld::three();
    told.say(s(30), 0, EventKind::Left(member(2, State::Left, 1)));
    told.say(s(31), 0, EventKind::Alive(member(2, State::Alive, 2)));
    assert_eq!(checks(&three(), &told), ["no node leaves unless told to"]);
}

#[test]
fn a_return_that_is_seen_late_or_not_reported_as_a_merge_is_found() {
    let apart = cluster(5).at(s(20), Act::Split(vec![0], vec![1, 2, 3, 4])).at(s(30), Act::Heal);
    let back = |at: u64, merged: bool| {
        let mut told = ScriptedWorld::of(5);
        told.say(s(28), 1, failed(0));
        told.say(s(at), 1, EventKind::Alive(member(0, State::Alive, 2)));
        if merged {
            told.say(s(at + 1), 1, EventKind::Merged { members: 1 });
        }
        checks(&apart, &told)
    };
    assert!(back(34, true).is_empty());
    assert_eq!(back(36, true), ["a returning node is seen alive in time"]);
    assert_eq!(back(34, false), ["a merge is reported"]);
}

#[test]
fn the_same_view_with_other_metadata_is_found() {
    let scenario = three().at(Duration::ZERO, Act::Metadata { node: 2, zone: "a".to_owned(), version: 2 });
    let down = |version: Option<u64>| {
        let claim = cluster_types::Claim::alive(
            name_of(2),
            Life::new(1, 1),
            Incarnation::from_raw(1),
            ([10, 0, 0, 3], 1).into(),
        );
        let mut member = cluster_types::Member::new(
            cluster_types::Claim { state: State::Failed, ..claim },
            cluster_types::Instant::ORIGIN,
        );
        member.metadata = version.map(|it| crate::world::metadata("a", it)).unwrap_or_default();
        vec![member]
    };
    let check = |first, second| {
        let told = ScriptedWorld { members: [(0, first), (1, second)].into(), ..ScriptedWorld::three() };
        checks(&scenario, &told)
    };
    assert!(check(down(Some(2)), down(Some(2))).is_empty());
    assert_eq!(check(down(Some(2)), down(None)), [down_members::METADATA]);
    assert_eq!(check(down(Some(1)), down(Some(2))), [down_members::METADATA]);
    assert!(check(down(Some(1)), down(None)).is_empty(), "nobody has the last version");
}

#[test]
fn views_that_differ_are_found() {
    let view = |metadata: &str, host: u8| View {
        addr: ([10, 0, 0, host], 1).into(),
        life: Some(Life::new(1, 1)),
        incarnation: Incarnation::from_raw(1),
        metadata: Metadata::new([("zone".to_owned(), metadata.to_owned())]).unwrap(),
    };
    let mut told = ScriptedWorld::three();
    for (i, j) in (0..3).flat_map(|i| (0..3).map(move |j| (i, j))) {
        told.views.insert((i, j), view("a", 1));
    }
    assert!(checks(&three(), &told).is_empty());
    told.views.insert((0, 2), view("b", 1));
    told.views.insert((1, 2), view("a", 7));
    assert_eq!(checks(&three(), &told), ["metadata agrees at the end", "addresses agree at the end"]);
}

#[test]
fn a_subscriber_whose_deltas_do_not_add_up_is_found() {
    let told = ScriptedWorld { subscribers: vec!["event 2 follows event 0".into()], ..ScriptedWorld::three() };
    assert_eq!(checks(&three(), &told), ["snapshot plus deltas match the state"]);
}

#[test]
fn a_node_that_raises_a_suspicion_right_after_resuming_is_found() {
    let paused = three().at(s(10), Act::Pause(0)).at(s(14), Act::Resume(0));
    let mut told = ScriptedWorld::three();
    let accused =
        |accusation: Accusation| EventKind::Suspected(member(2, State::Suspect, 1), Evidence::bare(accusation));
    told.say(Duration::from_millis(14_500), 0, accused(Accusation::Gossip));
    told.say(Duration::from_millis(14_510), 0, EventKind::Alive(member(2, State::Alive, 2)));
    assert!(checks(&paused, &told).is_empty(), "what it heard is not its own word");
    told.say(Duration::from_millis(14_520), 0, accused(Accusation::ProbeUnanswered));
    told.say(Duration::from_millis(14_530), 0, EventKind::Alive(member(2, State::Alive, 3)));
    let found = checks(&paused, &told);
    assert!(found.contains(&"a waking node suspects nobody"), "{found:?}");
}

#[test]
fn loose_ends_are_findings() {
    let told = ScriptedWorld { loose: vec!["two links".into()], ..ScriptedWorld::three() };
    assert_eq!(checks(&three(), &told), ["one live link per pair"]);
}

#[test]
fn only_loose_ends_that_close_by_themselves_are_excused() {
    let mut world = ScriptedWorld { loose: vec!["lasting".into()], ..ScriptedWorld::three() };
    let kept = [Finding::new(ONE_LINK, "lasting".into()), Finding::new("another check", "closing".into())];
    let mut findings = [&kept[..], &[Finding::new(ONE_LINK, "closing".into())]].concat();
    excuse_closing_links(&mut findings, &mut world);
    assert_eq!(findings, kept);
}

#[test]
fn a_restart_that_is_not_seen_is_found() {
    let restarted = three()
        .at(s(20), Act::Crash(2))
        .at(s(21), Act::Start { node: 2, seeds: vec![0] })
        .then_quiet(s(60))
        .expecting(|e| e.met_within_ms = Some(5_000));
    let mut told = ScriptedWorld::three();
    for (by, about) in [(0, 2), (2, 0), (2, 1)] {
        let kind = member(about, State::Alive, 9);
        told.say(s(22), by, if by == 2 { EventKind::Joined(kind) } else { EventKind::Alive(kind) });
    }
    assert_eq!(checks(&restarted, &told), ["all meet in time"], "node 1 knows the former process only");
    told.say(s(23), 1, EventKind::Alive(member(2, State::Alive, 9)));
    assert!(checks(&restarted, &told).is_empty());
}
