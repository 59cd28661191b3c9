//! Single courses of events that once went wrong.

use std::time::Duration;

use super::fleet::{Fleet, MS, P, nodes, record_without_identity};
use super::roster;
use super::world::{index_of, name_of};
use crate::{Abstention, Outcome, Record, Recovery, RecoveryError, Vote};

/// a leads "x", and the other voters wait for it.
fn led(voters: &str, prepare: impl FnOnce(&mut Fleet)) -> Fleet {
    let mut fleet = Fleet::formed(voters, prepare);
    for i in nodes(voters) {
        fleet.campaign(i, "x");
        fleet.run(P / 8);
    }
    fleet
}

fn order(voters: &str, stopped: &str) -> Recovery {
    Recovery::new(roster(voters), nodes(stopped).map(name_of))
}

#[test]
fn a_node_that_once_ran_alone_neither_leads_nor_stops_the_leader() {
    for (i, keeps_flags) in [(3, false), (3, true), (1, true)] {
        let mut fleet = led("abc", |_| {});
        let alone = Fleet::formed(name_of(i).as_str(), |_| {});
        fleet.machines[i].disk = alone.machines[i].disk.clone();
        fleet.machines[i].flags = alone.machines[i].flags.clone().filter(|_| keeps_flags);
        fleet.start(i);
        fleet.campaign(i, "x");
        fleet.run(4 * P);
        assert_eq!((fleet.holder("x"), fleet.terms["x"].len(), fleet.had_two_leaders), (Some(0), 1, false));
        assert_eq!(fleet.lease(0).view().strangers().count(), 1);
        let now = fleet.now;
        assert_eq!(fleet.lease(i).view().abstention(now), Some(Abstention::Rival));
    }
}

#[test]
fn a_recovery_waits_out_the_last_term_and_old_voters_cannot_undo_it() {
    let mut fleet = Fleet::formed("abc", |_| {});
    nodes("def").for_each(|i| fleet.start(i));
    // Only the voters that are about to be lost know of this term.
    fleet.cuts.extend(nodes("ade").flat_map(|i| [(i, 5), (5, i)]));
    fleet.campaign(5, "x");
    fleet.run(P);
    assert_eq!(fleet.holder("x"), Some(5));
    nodes("bc").for_each(|i| fleet.kill(i));
    nodes("abc").for_each(|i| fleet.campaign(i, "x"));
    let floor = 4_000_000_000_000_000;
    fleet.recover(0, Recovery { token_floor: Some(floor), ..order("ade", "bc") }).unwrap();
    fleet.run(P / 4);
    assert!(fleet.valid_term(0, "x").unwrap().token > floor);
    nodes("bc").for_each(|i| fleet.start(i));
    fleet.run(4 * P);
    assert_eq!((fleet.holder("x"), fleet.terms["x"].len(), fleet.had_two_leaders), (Some(0), 2, false));
    assert_eq!(fleet.lease(0).differing().count(), 2);
}

#[test]
fn a_recovery_that_could_make_a_second_leader_is_refused() {
    let mut fleet = led("abc", |_| {});
    assert_eq!(fleet.recover(0, order("a", "")), Err(RecoveryError::HasMajority(roster("abc"))));
    assert_eq!(fleet.recover(0, order("a", "bc")), Err(RecoveryError::Running(name_of(1))));
    assert_eq!(fleet.recover(0, order("abc", "")), Ok(()));
    assert_eq!(fleet.terms["x"].len(), 1);
    fleet.isolate("a");
    assert_eq!(fleet.recover(0, order("a", "b")), Err(RecoveryError::Unaccounted(name_of(2))));
    assert_eq!(fleet.recover(0, order("ad", "bc")), Err(RecoveryError::Absent(name_of(3))));
    assert_eq!(fleet.recover(0, order("d", "bc")), Err(RecoveryError::NotAVoter(name_of(0))));
    assert_eq!(fleet.lease(0).in_force(), Some(&roster("abc")));
}

#[test]
fn an_old_voter_does_not_stop_a_cluster_that_was_rebuilt_without_files() {
    for has_identity in [true, false] {
        let first_file = |voters| if has_identity { Record::default() } else { record_without_identity(voters) };
        let mut fleet = led("abcd", |fleet| fleet.machines[0].disk = first_file("abcd"));
        nodes("abcd").for_each(|i| fleet.give(i, &roster("abc")));
        fleet.run(2 * P);
        nodes("abcd").for_each(|i| fleet.kill(i));
        for i in nodes("ade") {
            fleet.machines[i].disk = first_file("ade");
            fleet.start_with(i, "ade");
        }
        fleet.run(2 * P);
        let terms = fleet.terms.clone();
        fleet.start(1);
        fleet.run(3 * P);
        assert!(fleet.holder("x").is_some() && fleet.terms == terms, "{has_identity}");
    }
}

#[test]
fn rosters_that_are_swapped_during_a_cut_leave_no_pledges_behind() {
    let mut fleet = led("abc", |_| {});
    fleet.kill(2);
    nodes("de").for_each(|i| fleet.start(i));
    for (side, rosters) in [("", ["abd", "abe"]), ("a", ["abe", "abd"]), ("", ["abd", "abd"])] {
        fleet.isolate(side);
        (0..2).for_each(|i| fleet.give(i, &roster(rosters[i])));
        fleet.run(P / 6);
    }
    fleet.run(2 * P);
    assert_eq!(fleet.lease(0).in_force(), Some(&roster("abd")));
    assert!(fleet.holder("x").is_some());
}

#[test]
fn the_pledge_of_a_node_that_does_not_vote_changes_nothing() {
    let mut fleet = led("abc", |_| {});
    fleet.machines[3].disk = Record { pledge: Some(roster("abcd")), ..fleet.machines[0].disk.clone() };
    fleet.start_with(3, "abcd");
    fleet.run(3 * P);
    assert_eq!((fleet.holder("x"), fleet.terms["x"].len()), (Some(0), 1));
}

#[test]
fn pledges_that_differ_are_resolved_by_a_recovery() {
    let mut fleet = led("abc", |_| {});
    fleet.kill(2);
    fleet.machines[0].disk.pledge = Some(roster("abd"));
    fleet.machines[1].disk.pledge = Some(roster("abe"));
    nodes("abd").for_each(|i| fleet.start_with(i, "abd"));
    fleet.run(3 * P);
    assert_eq!(fleet.holder("x"), None);
    assert_eq!(fleet.recover(0, order("abd", "c")), Err(RecoveryError::Unaccounted(name_of(4))));
    fleet.recover(0, order("abd", "ce")).unwrap();
    fleet.run(P / 4);
    assert!(fleet.holder("x").is_some());
}

#[test]
fn busy_names_do_not_delay_another() {
    let mut fleet = Fleet::formed("abc", |fleet| fleet.latency = 75 * MS);
    let busy = Vec::from_iter((0..20).map(|n| format!("busy {n}")));
    busy.iter().for_each(|name| fleet.campaign(0, name));
    for step in 0..1_050 {
        if step == 1_000 {
            fleet.campaign(2, "quiet");
        }
        fleet.pass_on(&busy[step % 20]);
        fleet.run(10 * MS);
    }
    assert!(fleet.terms["busy 0"].len() > 20);
    assert_eq!(fleet.holder("quiet"), Some(2), "within half a second");
}

#[test]
fn waiters_take_turns_whether_they_vote_or_not() {
    let mut fleet = led("abc", |_| {});
    fleet.start(3);
    fleet.campaign(3, "x");
    fleet.run(P / 4);
    for _ in 0..39 {
        fleet.pass_on("x");
        fleet.run(15 * MS);
    }
    let turns = Vec::from_iter(fleet.terms["x"].iter().map(|(i, _)| *i));
    assert_eq!(turns, [0, 1, 2, 3].repeat(10));
}

#[test]
fn the_clock_of_a_node_that_does_not_vote_has_no_effect_on_tokens() {
    let mut fleet = led("abc", |fleet| fleet.machines[3].clock_ahead = Duration::from_secs(120));
    fleet.start_with(3, "abc");
    fleet.run(P);
    fleet.kill(3);
    fleet.pass_on("x");
    fleet.run(P);
    for i in nodes("abc") {
        fleet.machines[i].disk = Record::default();
        fleet.start(i);
    }
    fleet.run(2 * P);
    assert_eq!((fleet.terms["x"].len(), fleet.had_falling_token), (3, false));
}

#[test]
fn a_longer_duration_takes_effect_when_all_voters_have_it() {
    let mut fleet = led("abc", |_| {});
    for i in nodes("abc") {
        fleet.machines[i].term = 3 * P;
        fleet.start(i);
        fleet.run(4 * P);
    }
    let leader = fleet.holder("x").unwrap();
    fleet.machines[leader].is_paused = true;
    fleet.run(2 * P);
    assert_eq!(fleet.holder("x"), Some(leader));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn ten_times_the_names_take_ten_times_the_messages() {
    let messages = |names: usize| {
        let mut fleet = Fleet::formed("abc", |_| {});
        let before = fleet.sent;
        (0..names).for_each(|n| fleet.lease(0).campaign(format!("{n:05}").into(), false));
        fleet.run(P / 4);
        assert_eq!(fleet.terms.len(), names);
        fleet.sent - before
    };
    assert!(messages(10_000) <= 11 * messages(1_000));
}

/// d holds "fast" with fast failover and "lock" without, and e waits for both. Then the voters hear that d has ended.
fn reported() -> Fleet {
    let mut fleet = Fleet::formed("abc", |_| {});
    for i in nodes("de") {
        fleet.start(i);
        // The choice of a waiter has no effect on the holder.
        fleet.lease(i).campaign("fast".into(), i == 3);
        fleet.lease(i).campaign("lock".into(), i == 4);
        fleet.run(P / 4);
    }
    // Restarted voters learn the choice again.
    for i in nodes("abc") {
        fleet.start(i);
        fleet.run(2 * P);
    }
    let now = fleet.now;
    let life = fleet.machines[3].life.unwrap();
    for i in nodes("abc") {
        fleet.lease(i).handle_exit_report(now, &name_of(3), life);
    }
    fleet
}

#[test]
fn a_report_of_an_exit_frees_only_the_names_whose_holder_has_chosen_that() {
    let mut fleet = reported();
    fleet.kill(3);
    fleet.run(20 * MS);
    assert_eq!(fleet.holder("fast"), Some(4));
    fleet.run(P * 3 / 4);
    assert_eq!(fleet.holder("lock"), None);
    fleet.run(P / 2);
    assert_eq!((fleet.holder("lock"), fleet.had_falling_token), (Some(4), false));
}

#[test]
fn after_a_false_report_a_holder_loses_its_fast_names_within_a_lease_and_keeps_the_others() {
    let mut fleet = reported();
    let first = fleet.valid_term(3, "fast").unwrap();
    fleet.isolate("d");
    fleet.run(20 * MS);
    assert!(fleet.valid_term(4, "fast").unwrap().token > first.token);
    fleet.isolate("");
    fleet.run(P - 20 * MS);
    assert_eq!(fleet.valid_term(3, "fast"), None);
    fleet.run(2 * P);
    assert_eq!((fleet.holder("lock"), fleet.terms["lock"].len()), (Some(3), 1));
}

#[test]
fn a_voter_tells_of_each_grant_refusal_release_and_expiry_but_of_no_renewal() {
    let mut fleet = Fleet::formed("a", |_| {});
    fleet.lease(0).take_decisions();
    for i in nodes("bc") {
        fleet.start(i);
        fleet.campaign(i, "x");
        fleet.run(P);
    }
    fleet.lease(1).resign("x");
    fleet.run(P);
    fleet.kill(2);
    fleet.run(2 * P);
    let told = Vec::from_iter(fleet.lease(0).take_decisions().iter().map(|it| (index_of(&it.claimant), it.outcome)));
    let expected = [
        (1, Outcome::Granted),
        (2, Outcome::Refused(Vote::Yield)),
        (1, Outcome::Released),
        (2, Outcome::Granted),
        (2, Outcome::Expired),
    ];
    assert_eq!(told, expected);
}
