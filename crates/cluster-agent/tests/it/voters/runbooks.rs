//! The runbooks of `docs/operations/voters.md`, line by line as they are written. Only `systemctl` is played by the
//! test.

use std::process::Command;

use rustix::process::Signal;

use super::fleet::{Fleet, path};
use crate::agent::{checked, rest};
use crate::locks::P;

fn follow(fleet: &mut Fleet, title: &str) {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/voters.md"))
        .expect("a page");
    let section = page.split_once(&format!("\n## {title}\n")).expect("a runbook").1;
    for line in section.split("```").nth(1).expect("commands").lines().skip(1) {
        let (command, names) = line.split_once("# on ").expect("machines");
        for name in names.chars().filter(char::is_ascii_lowercase) {
            match command.trim_end() {
                "systemctl start cluster-agent" => fleet.start(name),
                "systemctl restart cluster-agent" => {
                    fleet.stop(name, Signal::TERM);
                    fleet.start(name);
                }
                command => shell(fleet, name, command),
            }
        }
    }
}

fn shell(fleet: &Fleet, name: char, line: &str) {
    let line = line.replace("/etc/cluster/", "./").replace("/var/lib/cluster/", "disk/");
    let mut command = Command::new("timeout");
    command.args(["30", "sh", "-c", &format!(r#"cluster() {{ "$0" "$@"; }}; {line}"#)]).arg(&fleet.site.program);
    let done = command.env("CLUSTER_ADMIN", path(name, "admin")).current_dir(path(name, "")).output().expect("it runs");
    assert!(done.status.success(), "`{line}` on {name}: {done:?}");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn the_roster_grows_shrinks_and_has_a_voter_replaced() {
    grow_shrink_and_replace(&mut Fleet::of_three());
}

pub(super) fn grow_shrink_and_replace(fleet: &mut Fleet) {
    follow(fleet, "Grow");
    fleet.until_no_problem("abcde");
    let first = fleet.hold('e').release();
    follow(fleet, "Shrink");
    fleet.until_no_problem("abcde");
    let second = fleet.hold('e').release();
    "cde".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    fleet.until_said("a", "health", |said| said.contains("replace it in the roster"));
    follow(fleet, "Replace a voter");
    fleet.until_no_problem("abd");
    fleet.stop('b', Signal::KILL);
    assert!(first < second && second < fleet.hold('d').release());
    checked(5, "the runbooks to grow, to shrink and to replace a voter");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn a_lost_disk_a_restored_backup_and_an_upgrade_end_no_term_elsewhere() {
    lose_a_disk_restore_and_upgrade(&mut Fleet::of_three());
}

pub(super) fn lose_a_disk_restore_and_upgrade(fleet: &mut Fleet) {
    let backup = fleet.state('c');
    fleet.start('f');
    fleet.until_ready('f');
    let leader = fleet.hold('f');
    for (runbook, state) in [("Lose a disk", None), ("Restore a backup", backup)] {
        fleet.stop('c', Signal::KILL);
        fleet.set_state('c', state.as_deref());
        fleet.configure('c', "c");
        follow(fleet, runbook);
    }
    follow(fleet, "Upgrade");
    fleet.until_no_problem("abcf");
    leader.release();
    checked(4, "the runbooks for a lost disk, a backup and an upgrade, while a member that does not vote holds a lock");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn a_lost_majority_is_recovered_and_an_old_voter_changes_nothing() {
    recover_a_lost_majority(&mut Fleet::of_three());
}

pub(super) fn recover_a_lost_majority(fleet: &mut Fleet) {
    let before = fleet.hold('b').release();
    "bc".chars().for_each(|name| fleet.stop(name, Signal::KILL));
    follow(fleet, "Lose the majority");
    fleet.until_all_vote("ade", "a,d,e");
    let leader = fleet.hold('d');
    fleet.start('b');
    fleet.until_said("a", "health", |said| said.contains("a,b,c"));
    rest(P * 2);
    assert!(leader.release() > before);
    checked(4, "the runbook for a lost majority; an old voter returns, is reported, and ends no term");
}
