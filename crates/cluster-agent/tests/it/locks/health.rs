//! What health says about voters and tokens, and that its advice works.

use rustix::process::Signal;

use super::{VOTERS, Voter, admin};
use crate::admin::get;
use crate::agent::{Agent, Site, TIMEOUT, cluster_command, has, text, within};

/// All that a command prints.
fn run(agent: &Agent, line: &str) -> String {
    let done = cluster_command().args(line.split(' ')).env("CLUSTER_ADMIN", admin(agent)).output().expect("it runs");
    text(&done.stdout) + &text(&done.stderr)
}

#[track_caller]
fn until_said(agent: &Agent, line: &str, words: &str) {
    within(TIMEOUT, || has(run(agent, line), words));
}

fn next_token(agent: &Agent) -> u64 {
    let said = run(agent, "lock job --timeout 20s -- printenv CLUSTER_LOCK_TOKEN");
    said.trim().parse().expect(&said)
}

#[test]
fn before_the_first_election_only_the_absent_voter_is_missing() {
    let site = Site::new("demo");
    let agents = site.cluster(2, &VOTERS);
    let member = site.agent("member", &[&VOTERS[..4], &["--join", &agents[0].bind]].concat());
    for agent in [&agents[0], &member] {
        until_said(agent, "leaders", "missing: n3\n");
        until_said(agent, "lock job --try -- true", "(missing: n3)");
    }
    has(get(admin(&agents[0]), "/metrics").1, "cluster_voters_answering{node=\"n1\"} 0").unwrap();
    let recover = "recover n1,n2 --stopped n3";
    until_said(&agents[0], "health", &format!("`cluster {recover}`"));
    has(run(&agents[0], recover), "n1,n2 is in force").unwrap();
    next_token(&member);
}

#[test]
fn a_member_that_has_never_asked_for_a_lock_names_the_missing_voters() {
    let site = Site::new("demo");
    let agents = site.cluster(3, &VOTERS);
    let member = site.agent("member", &[&VOTERS[..4], &["--join", &agents[0].bind]].concat());
    until_said(&member, "leaders --json", r#""in_force":["n1","n2","n3"],"answering":["n1","n2","n3"]"#);
    until_said(&member, "health --json", r#""problems":[]"#);
    assert!(!get(admin(&member), "/metrics").1.contains("cluster_voters{"), "alerts count only first-hand reports");
    let given = site.agent("given", &[&VOTERS[..], &["--join", &agents[0].bind]].concat());
    until_said(&given, "leaders --json", r#""missing":[],"hearsay":true"#);
    for (voter, missing) in agents.iter().zip(["n1", "n1,n2", "n1,n2,n3"]) {
        voter.signal(Signal::KILL);
        until_said(&member, "leaders", &format!("missing: {missing}\n"));
        until_said(&member, "health", &format!("votes of {missing} are missing"));
        assert_eq!(run(&member, "health").contains("no majority"), missing != "n1");
    }
}

#[test]
fn tokens_that_are_ahead_of_the_clock_are_reported_and_can_be_kept_through_the_loss_of_all_state() {
    let voter = Voter::start();
    let floor = next_token(&voter.agent) + 3_600_000_000;
    until_said(&voter.agent, "health --json", r#""problems":[]"#);
    run(&voter.agent, &format!("recover n1 --token-floor {floor}"));
    until_said(&voter.agent, "health", "ahead of this node's clock");
    let highest = next_token(&voter.agent);
    assert!(highest > floor);

    let rebuilt = Voter::start();
    run(&rebuilt.agent, &format!("recover n1 --token-floor {highest}"));
    assert!(next_token(&rebuilt.agent) > highest);
}
