//! Each piece of advice that `cluster health` gives about voters is provoked and followed, and must end its problem.

use std::path::PathBuf;
use std::time::Instant;

use rustix::process::Signal;
use serde_json::Value;

use super::fleet::{Fleet, client};
use crate::agent::{checked, current, text};
use crate::locks::{P, started};

impl Fleet {
    #[track_caller]
    fn until_advised(&self, names: &str, advice: &str) {
        self.until_said(names, "health", |said| said.contains(advice));
    }

    /// The command that health advises, with the new roster filled in.
    fn advised_recovery(&self, name: char, roster: &str) -> String {
        let said = text(&self.run(name, "health").stdout);
        let command = said.split('`').find(|words| words.starts_with("cluster recover")).expect(&said);
        command.replace("cluster ", "").replace("NEW_ROSTER", roster)
    }

    fn restart_without_file(&mut self, name: char, roster: &str) {
        self.stop(name, Signal::TERM);
        self.set_state(name, None);
        self.start_with(name, roster);
    }
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn rosters_that_are_incomplete_or_differ() {
    let mut fleet = Fleet::new();
    // This advice lasts one failure timeout, so a long one leaves time to read it.
    fleet.profile = "wan";
    fleet.start_with('a', "a,b,typo");
    fleet.until_advised("a", "restart no other voter until then");
    fleet.profile = "local";
    fleet.restart_without_file('a', "a,b,typo");
    fleet.start('f');
    fleet.until_said("f", "leaders", |said| said.contains("missing: b,typo\n"));
    let waiter = started(client('f', "lock job -- true"));
    fleet.until_advised("f", "start three or five members");
    fleet.until_advised("a", "all its voters must meet once");
    fleet.until_advised("a", "voter b is not a member of this cluster: start it, or correct the roster");
    fleet.until_said("a", "leaders", |said| said.starts_with("no roster is in force\n"));
    "bcd".chars().for_each(|name| fleet.start_with(name, "a,b,c"));
    fleet.until_advised("ab", "give all voters the same roster");
    fleet.change_roster("a", "a,b,c");
    fleet.until_no_problem("abc");
    assert_eq!(waiter.wait().0, Some(0));

    fleet.until_advised("d", "add d to the roster, or give this node none");
    fleet.change_roster("ad", "a,b,c,d");
    fleet.until_advised("a", "give that roster to them and to a majority of a,b,c");
    let truth = "roster: a,b,c\nthis agent was given the roster a,b,c,d, which is not in force\n";
    fleet.until_said("a", "leaders", |said| said == truth);

    fleet.stop('a', Signal::KILL);
    fleet.switch('a', 1);
    fleet.start('a');
    fleet.until_advised("a", "let it reach the other voters of both");
    fleet.until_advised("b", "bring it back");
    fleet.switch('a', 0);
    fleet.until_all_vote("ab", "a,b,c");
    fleet.change_roster("bc", "a,b,c,d");
    fleet.until_no_problem("abcd");
    fleet.hold('d').release();
    checked(
        5,
        "health's advice for an absent voter, a typo, a roster without the node, and a change that is half done",
    );
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn a_lost_majority() {
    let mut fleet = Fleet::of_three();
    let refusal = |fleet: &Fleet, line| text(&fleet.run('a', line).stderr);
    assert!(refusal(&fleet, "recover a").contains("a majority of the roster a,b,c answers"));
    "bc".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    fleet.until_advised("a", "bring them back");
    fleet.until_said("a", "leaders", |said| said.contains("too few voters answer; missing: b,c"));
    fleet.start('b');
    let floor = fleet.hold('a').release() + 3_600_000_000;

    fleet.stop('b', Signal::KILL);
    fleet.until_advised("a", "--stopped b,c");
    assert!(refusal(&fleet, "recover a --stopped b").contains("the voter c does not answer"));
    let line = format!("{} --token-floor {floor}", fleet.advised_recovery('a', "a"));
    let began = Instant::now();
    let recovered = fleet.run('a', &line);
    assert!(recovered.status.success() && began.elapsed() >= P, "{recovered:?}");
    assert!(fleet.hold('a').release() > floor);
    fleet.until_no_problem("a");
    checked(3, "health's advice for a lost majority; a recovery refuses what is unsafe, waits, and keeps its floor");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn different_pledges_and_profiles() {
    let mut fleet = Fleet::of_three();
    "abc".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    // The files that two changes at the same moment leave behind.
    for (name, pledge) in [('a', "a,b,d"), ('b', "a,b,e")] {
        let mut state: Value = serde_json::from_slice(&fleet.state(name).expect("a file")).expect("JSON");
        state["lease"]["pledge"] = pledge.into();
        fleet.set_state(name, Some(state.to_string().as_bytes()));
        fleet.start_with(name, "a,b");
    }
    fleet.until_advised("a", "they have accepted different next rosters");
    let recovered = fleet.run('a', &fleet.advised_recovery('a', "a,b"));
    assert!(recovered.status.success(), "{recovered:?}");
    fleet.until_no_problem("ab");

    fleet.profile = "lan";
    for name in "ab".chars() {
        fleet.stop(name, Signal::TERM);
        fleet.start(name);
        fleet.until_said("a", "health", |said| said.contains("give all voters the same profile") == (name == 'a'));
    }
    fleet.hold('b').release();
    checked(2, "health's advice for voters that have accepted different rosters, and for different profiles");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn two_histories() {
    let mut fleet = Fleet::of_three();
    fleet.switch('d', 1);
    fleet.start_with('d', "d");
    fleet.hold('d').release();
    fleet.switch('d', 0);
    fleet.until_advised("d", "restart the voters of the wrong roster with the right one and without their state files");
    fleet.until_advised("a", "restart it with this cluster's roster and without its state file");
    fleet.restart_without_file('d', "a,b,c");
    fleet.until_no_problem("abc");
    fleet.until_advised("d", "give this node none");
    fleet.restart_without_file('d', "");
    let leader = fleet.hold('d');
    fleet.until_no_problem("abcd");
    leader.release();
    checked(4, "health's advice for two rosters that came into force apart");
}

/// `old` is the agent of 0.9.0.
pub(crate) fn roll_back_after_recovery(old: PathBuf) {
    let mut fleet = Fleet::of_three();
    // An hour ahead of the clocks, so that only the state files can keep the tokens rising.
    let mut floor = fleet.hold('a').release() + 3_600_000_000;
    "bc".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    fleet.configure('a', "a,d,e");
    "de".chars().for_each(|name| fleet.start_with(name, "a,d,e"));
    fleet.until_advised("a", "--stopped b,c");
    fleet.until_said("de", "request a hello", |said| said.contains("hello"));
    let recovered = fleet.run('a', &format!("recover a,d,e --stopped b,c --token-floor {floor}"));
    assert!(recovered.status.success(), "{recovered:?}");
    fleet.until_no_problem("ade");

    for program in [old, current()] {
        fleet.site.program = program;
        for name in "ade".chars() {
            fleet.stop(name, Signal::TERM);
            fleet.start(name);
            let token = fleet.hold(name).release();
            assert!(token > floor, "{name} got the token {token} after {floor}");
            floor = token;
        }
    }
    fleet.until_no_problem("ade");
    checked(5, "recovered voters roll back to 0.9.0 and forward again, and their tokens keep rising");
}
