//! An upgrade that has skipped a node: agents of 0.8.0, 0.9.0 and this version in one cluster.

use std::path::Path;
use std::time::Duration;

use cluster_testkit::internal::lan::Lan;
use rustix::process::Signal;

use super::{agent_of, previous};
use crate::agent::{Agent, Site, TIMEOUT, checked, command_of, current, has, rest, text, within};

const NAMES: [&str; 3] = ["old", "between", "new"];

/// Two failure timeouts.
const WATCHED_FOR: Duration = Duration::from_secs(13);

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn a_node_of_0_8_0_is_a_member_only_while_one_of_0_9_0_runs_and_returns_when_upgraded() {
    let _loopback = Lan::new(0);
    let mut site = Site::of(&previous(), "prod");
    let mut old = start(&mut site, "old", &agent_of("0.8.0"));
    let mut between = start(&mut site, "between", &previous());
    until_said(&site, "between", "doctor", "several versions: 0.8.0 at old, 0.9.0 at between");

    let new = start(&mut site, "new", &previous());
    until_all_work(&site, "before");
    let mut new = restart(&mut site, new, &current());
    until_all_work(&site, "mixed");
    until_said(&site, "new", "request old hello", "0.9.0");
    until_said(&site, "new", "doctor", "0.9.0 first");
    assert!(!run(&site, "new", "doctor").0);
    rest(WATCHED_FOR);
    for agent in [&mut old, &mut between, &mut new] {
        assert!(!agent.has_said("failed"), "{}: {:#?}", agent.name, agent.said);
    }

    let _between = restart(&mut site, between, &current());
    new.until_event("failed", "old");
    until_said(&site, "new", "doctor", "upgrade old to 0.9.0 first");
    until_said(&site, "new", "lock job --timeout 20s -- echo held", "held\n");
    until_said(&site, "old", "health", "too old for the peer, and must be upgraded to 0.9.0 first");
    assert!(!run(&site, "old", "lock job --try -- true").0);

    let _old = restart(&mut site, old, &previous());
    until_all_work(&site, "after");
    until_said(&site, "new", "request old hello", "hello\n");
    for name in NAMES {
        within(TIMEOUT, || match run(&site, name, "doctor") {
            (true, _) => Ok(()),
            (false, said) => Err(said),
        });
    }
    checked(3, "0.8.0 has keys and locks beside 0.9.0 and this version, fails without 0.9.0, and returns as 0.9.0");
}

/// The test has a network of its own, so the ports are free.
fn start(site: &mut Site, name: &str, program: &Path) -> Agent {
    site.program = program.to_owned();
    let port = 7001 + NAMES.iter().position(|known| *known == name).expect("a name");
    let socket = format!("--admin={}/{name}", site.dir.path().display());
    let state = format!("--state={}/{name}.json", site.dir.path().display());
    let args = [&socket, &state, "--roster=between,new,old", "--join=127.0.0.1:7001,127.0.0.1:7002"];
    site.spawn(name, &format!("127.0.0.1:{port}"), &args).ready()
}

fn restart(site: &mut Site, agent: Agent, program: &Path) -> Agent {
    let name = agent.name.clone();
    agent.signal(Signal::TERM);
    assert_eq!(agent.wait().0, Some(0));
    start(site, &name, program)
}

/// Each agent sees all as alive, reads the key that each has just set, and gets a lock.
fn until_all_work(site: &Site, stage: &str) {
    for name in NAMES {
        assert!(run(site, name, &format!("kv set stage={stage}")).0);
    }
    for name in NAMES {
        for other in NAMES {
            until_said(site, name, &format!("explain {other}"), "is alive");
            until_said(site, name, &format!("kv get stage --node {other}"), &format!("{stage}\n"));
        }
        until_said(site, name, "lock job --timeout 20s -- echo held", "held\n");
    }
}

#[track_caller]
fn until_said(site: &Site, name: &str, line: &str, words: &str) {
    within(TIMEOUT, || has(run(site, name, line).1, words).map_err(|why| format!("`{line}` at {name}: {why}")));
}

/// Whether a command has succeeded at an agent, and both its outputs.
fn run(site: &Site, name: &str, line: &str) -> (bool, String) {
    let mut command = command_of(&previous());
    let done =
        command.args(line.split(' ')).env("CLUSTER_ADMIN", site.dir.path().join(name)).output().expect("it runs");
    (done.status.success(), text(&done.stdout) + &text(&done.stderr))
}
