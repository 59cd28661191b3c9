//! A short test for each rule that keeps names available, or tokens near the clock.

use super::fleet::{Fleet, MS, P, nodes};
use super::roster;
use super::world::name_of;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// A holds the name `job`.
fn fleet(voters: &str) -> Fleet {
    let mut fleet = Fleet::formed(voters, |_| {});
    fleet.campaign(A, "job");
    fleet.run(P / 4);
    fleet
}

fn try_once(fleet: &mut Fleet, i: usize) {
    fleet.campaign(i, "job");
    fleet.lease(i).inquire(&"job".into());
}

#[test]
fn a_voter_that_has_missed_a_release_does_not_end_a_claim() {
    let mut fleet = Fleet::formed("abc", |_| {});
    let holder = 3;
    fleet.start(holder);
    fleet.campaign(holder, "job");
    fleet.run(P / 4);
    fleet.cuts.insert((holder, C));
    fleet.lease(holder).resign("job");
    // C learns the new floor.
    fleet.run(P / 4);
    // Its own refusal is the first answer.
    try_once(&mut fleet, C);
    for _ in 0..20 {
        fleet.run(MS);
        assert_eq!(fleet.lease(C).refused_for("job"), None);
    }
    assert_eq!(fleet.holder("job"), Some(C));
}

#[test]
fn a_refused_claim_waits_only_briefly_and_only_for_votes_that_could_elect_it() {
    for (side, wait) in [("", 10 * MS), ("b", P / 64 + 10 * MS)] {
        let mut fleet = fleet("abc");
        fleet.isolate(side);
        try_once(&mut fleet, B);
        fleet.run(wait);
        assert_eq!(fleet.lease(B).refused_for("job"), Some(&name_of(A)), "{side:?} is cut off");
    }
}

#[test]
fn the_old_roster_goes_on_until_a_majority_of_the_new_one_can_vote() {
    let mut fleet = fleet("a");
    for i in nodes("bc") {
        fleet.start_with(i, "abc");
    }
    fleet.give(A, &roster("abc"));
    let mut steps_without_holder = 0;
    for _ in 0..200 {
        fleet.run(P / 100);
        if fleet.valid_term(A, "job").is_none_or(|held| held.is_ending) {
            steps_without_holder += 1;
            fleet.pass_on("job");
        }
    }
    assert_eq!(fleet.lease(A).in_force(), Some(&roster("abc")));
    assert!(steps_without_holder <= 2, "{steps_without_holder} % of P");
}

#[test]
fn quick_restarts_do_not_push_tokens_ahead_of_the_clock() {
    let mut fleet = fleet("abc");
    for _ in 0..40 {
        fleet.start(C);
        fleet.run(100 * MS);
    }
    fleet.run(P / 4);
    fleet.pass_on("job");
    fleet.run(50 * MS);
    let token = fleet.valid_term(A, "job").unwrap().token;
    assert!(u128::from(token) < fleet.wall_clock(A).as_micros(), "{token} at {:?}", fleet.wall_clock(A));
    assert!(!fleet.had_falling_token);
}
