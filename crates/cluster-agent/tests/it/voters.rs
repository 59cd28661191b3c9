//! Locks under what operators do to voters: real agents, each on a machine with its own network and disk.

pub(crate) mod advice;
mod counters;
mod fleet;
pub(crate) mod history;
mod runbooks;

use rustix::process::Signal;

use crate::agent::{Agent, checked, rest};
use crate::locks::{P, started};
use fleet::{Fleet, client};

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn work_that_ignores_sigterm_has_ended_before_another_machine_gets_the_lock() {
    let mut fleet = Fleet::of_three();
    let work_on = |name| {
        let mut command = client(name, "lock job -- sh -c");
        command.arg("trap '' TERM; exec 9>>/run/witness; flock --nonblock 9; echo $?; setsid sleep 60; true");
        started(command)
    };
    let begins_alone = |job: &mut Agent| assert_eq!(job.until("whether it is alone", |_| true), 0);
    let mut first = work_on('a');
    begins_alone(&mut first);
    let mut second = work_on('b');
    fleet.switch('a', 1);
    begins_alone(&mut second);
    fleet.switch('a', 0);
    fleet.until_no_problem("abc");
    let mut third = work_on('c');
    fleet.stop('b', Signal::TERM);
    begins_alone(&mut third);
    checked(3, "a step in its own session is killed in time, when its agent is cut off and when it shuts down");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn a_voter_with_a_lost_or_old_file_makes_no_leader_beside_the_one_that_was_replaced() {
    let mut fleet = Fleet::of_three();
    let backup = fleet.state('a');
    fleet.switch('c', 1);
    fleet.start_with('d', "a,b,d");
    fleet.change_roster("ab", "a,b,d");
    // Without a, the term needs d, which does not vote just after its start.
    fleet.until_all_vote("abd", "a,b,d");
    let leader = fleet.hold('b');
    for state in [None, backup] {
        fleet.stop('a', Signal::KILL);
        fleet.set_state('a', state.as_deref());
        fleet.switch('a', 1);
        fleet.start('a');
        fleet.until_said("c", "request a hello", |said| said.contains("hello"));
        assert!(!fleet.run('c', "lock job --timeout 7s -- true").status.success(), "b and c lead at once");
    }
    fleet.switch('a', 0);
    fleet.until_all_vote("abd", "a,b,d");
    leader.release();
    checked(4, "a restarts beside the replaced c, without its file and with an old one: only b leads");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn the_file_of_another_cluster_stops_no_leader() {
    let mut fleet = Fleet::of_three();
    fleet.switch('d', 1);
    fleet.start_with('d', "d");
    fleet.hold('d').release();
    fleet.stop('d', Signal::TERM);
    let leader = fleet.hold('a');
    fleet.switch('d', 0);
    fleet.start_with('d', "");
    fleet.until_said("abc", "request d hello", |said| said.contains("hello"));
    assert!(!fleet.run('d', "lock job --timeout 5s -- true").status.success(), "a and d lead at once");
    leader.release();
    checked(4, "a node that once was its own roster joins with that file: the term goes on");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn an_old_voter_does_not_stop_a_cluster_that_was_rebuilt() {
    let mut fleet = Fleet::of_three();
    // Gives the old voters a later era than a new cluster has.
    fleet.change_roster("abc", "a,b");
    fleet.until_said("ab", "health", |said| !said.contains("not in force"));
    "abc".chars().for_each(|name| fleet.stop(name, Signal::TERM));
    fleet.set_state('a', None);
    "ade".chars().for_each(|name| fleet.start_with(name, "a,d,e"));
    let leader = fleet.hold('d');
    fleet.start('b');
    fleet.until_said("a", "health", |said| said.contains("a,b"));
    rest(P * 2);
    leader.release();
    checked(4, "a voter of the former cluster returns: it is reported, and the term goes on");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn the_leader_keeps_its_term_while_the_followers_restart_as_soon_as_the_last_is_ready() {
    let mut fleet = Fleet::new();
    // A first start in order must not wait for the first election.
    for name in "abc".chars() {
        fleet.start_with(name, "a,b,c");
        fleet.until_ready(name);
    }
    let leader = fleet.hold('a');
    for name in "bcbc".chars() {
        fleet.stop(name, Signal::TERM);
        fleet.start(name);
        fleet.until_ready(name);
    }
    rest(P);
    let before = leader.release();
    "abc".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    "abc".chars().for_each(|name| fleet.start(name));
    "abc".chars().for_each(|name| fleet.until_ready(name));
    assert!(fleet.hold('b').release() > before);
    checked(3, "a first start in order; four restarts of followers end no term; all come up after a power cut");
}
