//! What a term knows of the one before it. `Held::previous` is never too low, and is exact after a planned move.

use super::fleet::{Fleet, MS, P, nodes};
use super::roster;
use crate::{Held, Name, Part};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const X: usize = 3;
const Y: usize = 4;
const Z: usize = 5;

/// A, B and C vote. X, Y and Z have sessions with them.
fn fleet() -> Fleet {
    let mut fleet = Fleet::formed("abc", |_| {});
    for i in [X, Y, Z] {
        fleet.start(i);
        fleet.campaign(i, &format!("own {i}"));
    }
    fleet.run(P / 4);
    fleet
}

fn shard(layout: u64) -> Name {
    Part { group: "g", layout, index: 0 }.name()
}

fn take(fleet: &mut Fleet, i: usize, name: &str) -> Held {
    fleet.lease(i).campaign(name.into(), false);
    fleet.run(P / 32);
    fleet.valid_term(i, name).expect("the name is free")
}

fn release(fleet: &mut Fleet, i: usize, name: &str) {
    fleet.lease(i).resign(name);
    fleet.run(10 * MS);
}

fn hold_briefly(fleet: &mut Fleet, i: usize, name: &str) -> Held {
    let held = take(fleet, i, name);
    release(fleet, i, name);
    held
}

#[test]
fn a_claim_that_arrives_after_its_term_hides_no_later_term() {
    for restarts in [false, true] {
        let mut fleet = fleet();
        fleet.jams.insert((X, C), Vec::new());
        fleet.cuts.extend([(Y, A), (Z, B)]);
        hold_briefly(&mut fleet, X, "job");
        let second = hold_briefly(&mut fleet, Y, "job");
        // A keeps the first token, because no other grant ends there. C forgets the second.
        fleet.cuts.remove(&(Y, A));
        if restarts {
            fleet.start(C);
        }
        fleet.run(2 * P);
        fleet.cuts.insert((Y, A));
        hold_briefly(&mut fleet, Y, "other");
        fleet.end_jams();
        assert!(take(&mut fleet, Z, "job").previous >= second.token, "{restarts}");
    }
}

#[test]
fn a_grant_that_outlasts_its_era_hides_no_later_term() {
    let mut fleet = fleet();
    take(&mut fleet, X, "job");
    fleet.cuts.extend([(X, C), (Y, C)]);
    release(&mut fleet, X, "job");
    let second = hold_briefly(&mut fleet, Y, "job");
    for i in [X, Y, Z] {
        release(&mut fleet, i, &format!("own {i}"));
    }
    nodes("abc").for_each(|i| fleet.give(i, &roster("c")));
    fleet.run(2 * P);
    assert!(take(&mut fleet, C, "job").previous >= second.token);
}

#[test]
fn a_sole_shard_knows_its_predecessor_after_all_voters_have_restarted() {
    for successor in [X, Y] {
        let mut fleet = fleet();
        let first = take(&mut fleet, X, &shard(1));
        for i in [A, B, C] {
            fleet.start(i);
            fleet.run(2 * P);
        }
        release(&mut fleet, X, &shard(1));
        hold_briefly(&mut fleet, Z, &Part { group: "other", layout: 2, index: 0 }.name());
        fleet.run(P / 2);
        assert_eq!(take(&mut fleet, successor, &shard(1)).previous, first.token);
    }
}

#[test]
fn a_voter_that_has_missed_a_term_is_outvoted() {
    let mut fleet = fleet();
    let first = take(&mut fleet, X, &shard(1));
    fleet.start(A);
    fleet.run(P - 20 * MS);
    release(&mut fleet, X, &shard(1));
    fleet.run(P / 4);
    assert_eq!(take(&mut fleet, A, &shard(1)).previous, first.token);
}

#[test]
fn a_shard_does_not_wait_long_for_a_vote_that_it_can_do_without() {
    let mut fleet = fleet();
    take(&mut fleet, X, &shard(1));
    fleet.start(A);
    fleet.run(P - 20 * MS);
    release(&mut fleet, X, &shard(1));
    fleet.run(P / 4);
    fleet.kill(C);
    fleet.campaign(A, &shard(1));
    fleet.run(P / 64 + 10 * MS);
    assert_eq!(fleet.holder(&shard(1)), Some(A));
}

#[test]
fn a_term_of_another_layout_counts_as_an_earlier_one() {
    let mut fleet = fleet();
    let first = hold_briefly(&mut fleet, X, &shard(1));
    let second = hold_briefly(&mut fleet, Y, &shard(2));
    let third = take(&mut fleet, Z, &shard(1));
    assert!(first.token < second.token && second.token < third.token);
    assert!(third.previous >= second.token);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn claims_that_come_to_nothing_do_not_count_as_terms() {
    let mut fleet = fleet();
    let name = shard(1);
    let mut last = take(&mut fleet, X, &name);
    fleet.loss_percent = 5;
    for round in 0..300 {
        let holder = fleet.holder(&name).unwrap();
        fleet.lease(holder).resign(&name);
        for i in nodes("abcdef") {
            fleet.lease(i).campaign(name.clone(), false);
            fleet.run(MS * (round % 7) / 8);
        }
        fleet.run(P / 2);
        let holder = fleet.holder(&name).unwrap();
        let next = fleet.valid_term(holder, &name).unwrap();
        assert_eq!(next.previous, last.token, "round {round}");
        last = next;
        for i in nodes("abcdef").filter(|i| *i != holder && round % 3 != 0) {
            fleet.lease(i).resign(&name);
        }
    }
}

#[test]
fn a_shard_that_was_won_and_never_used_does_not_count_as_a_term() {
    let mut fleet = fleet();
    let first = hold_briefly(&mut fleet, X, &shard(1));
    take(&mut fleet, Y, &shard(1));
    fleet.lease(Y).withdraw(&shard(1));
    assert_eq!(take(&mut fleet, Z, &shard(1)).previous, first.token);
}
