//! What is left of members that are gone: in the state file of a node that has restarted, and at their addresses.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

use crate::admin::get;
use crate::agent::{Agent, Site, TIMEOUT, cluster, has, rest, text, within};

const LOCAL: [&str; 4] = ["--profile", "local", "--admin", "127.0.0.1:0"];

fn first(site: &Site, state: &Path) -> Agent {
    site.agent("n1", &[&LOCAL[..], &["--state", state.to_str().expect("a path")]].concat())
}

fn until_saved(state: &Path, members: &[&str]) {
    within(TIMEOUT, || {
        let saved: serde_json::Value =
            serde_json::from_slice(&std::fs::read(state).unwrap_or_default()).unwrap_or_default();
        let names: Vec<_> = saved["peers"].as_array().into_iter().flatten().map(|peer| &peer["node"]).collect();
        if saved.is_object() && names == members { Ok(()) } else { Err(saved.to_string()) }
    });
}

fn ask(agent: &Agent, args: &[&str]) -> String {
    let done = cluster(&[args, &["--admin", agent.admin.as_deref().expect("an admin address")]].concat());
    text(&done.stdout) + &text(&done.stderr)
}

/// n3 has failed, n2 runs, and n1 is killed with both in its file.
fn after_a_failure(site: &Site, state: &Path) -> Agent {
    let n1 = first(site, state);
    let [mut n2, n3] = ["n2", "n3"].map(|name| site.agent(name, &[&LOCAL[..], &["--join", &n1.bind]].concat()));
    until_saved(state, &["n2", "n3"]);
    n2.until_event("joined", "n3");
    n3.signal(Signal::KILL);
    n2.until_event("failed", "n3");
    n2
}

#[test]
fn a_member_that_is_forgotten_after_a_restart_is_gone_everywhere() {
    let site = Site::new("prod");
    let state = site.dir.path().join("n1.json");
    let n2 = after_a_failure(&site, &state);
    let n1 = first(&site, &state);
    within(TIMEOUT, || has(ask(&n1, &["members"]), "n3"));
    ask(&n2, &["forget", "n3"]);
    until_saved(&state, &["n2"]);
}

#[test]
fn so_is_one_that_was_forgotten_while_the_node_was_down() {
    let site = Site::new("prod");
    let state = site.dir.path().join("n1.json");
    let mut n2 = after_a_failure(&site, &state);
    ask(&n2, &["forget", "n3"]);
    n2.until_event("reaped", "n3");
    let _n1 = first(&site, &state);
    until_saved(&state, &["n2"]);
}

#[test]
fn a_node_alone_is_ready_once_the_members_in_its_file_are_forgotten() {
    let site = Site::new("prod");
    let state = site.dir.path().join("n1.json");
    drop(after_a_failure(&site, &state));
    let n1 = first(&site, &state);
    let ready = || get(n1.admin.as_deref().expect("an admin address"), "/readyz").0;
    for name in ["n2", "n3"] {
        assert_eq!(ready(), 503, "it waits for {name}");
        ask(&n1, &["forget", name]);
    }
    assert_eq!(ready(), 200);
    until_saved(&state, &[]);
}

#[test]
fn a_stranger_at_the_address_of_a_failed_member_is_not_dialled_again_and_again() {
    let (site, other) = (Site::new("prod"), Site::new("test"));
    for (of, warns) in [(&site, false), (&other, true)] {
        let mut agents = site.cluster(2, &LOCAL);
        let gone = agents.pop().expect("two").bind;
        agents[0].until_event("failed", "n2");
        let stranger = of.spawn("stranger", &gone, &[]).ready();
        within(TIMEOUT, || {
            has(ask(&agents[0], &["explain", "n2"]), if warns { "another authority" } else { "stranger answered" })
        });
        rest(Duration::from_secs(3));
        stranger.signal(Signal::TERM);
        let log = stranger.wait().2;
        assert_eq!(log.matches("an incoming connection failed").count(), usize::from(warns), "{log}");
    }
}
