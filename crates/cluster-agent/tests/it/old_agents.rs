//! This agent beside the released ones, which `cargo xtask compat` builds from the history.
//!
//! That command chooses tests by their names, so a test's name must have each release whose programs it runs, as in `0_2_0`.
//! The tests that loop over [`chosen_releases`] are the exception.

mod journal;
mod keys;
mod lock;
mod rolling;
mod shards;
mod streams;
mod traffic;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cluster_testkit::lan::Lan;
use rustix::process::Signal;

use crate::agent::{Agent, Site, checked, cluster, cluster_command, new_token, text};
use crate::released::settings::{assert_in_effect, started_with_token};
use crate::released::{current, frozen, lines_of, missing, stored};

/// The agent of a release.
fn agent_of(release: &str) -> PathBuf {
    let built = std::env::var_os("INTEGRATION_RELEASES").expect("run this through `cargo xtask compat`");
    Path::new(&built).join(release).join("cluster")
}

/// The releases that this run tests, separated by commas.
fn chosen_releases() -> String {
    std::env::var("INTEGRATION_RELEASE_NAMES").expect("run this through `cargo xtask compat`")
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn the_frozen_facts_are_true_of_the_released_agents() {
    let _loopback = Lan::new(0);
    for release in chosen_releases().split(',') {
        let facts = lines_of(&frozen(release, "agent.txt"));
        let count = facts.len();
        assert_eq!(missing(&agent_of(release), facts), BTreeSet::new(), "{release}");
        checked(3, &format!("{count} facts of {release} hold for its own agent"));
    }
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn voters_of_0_3_0_grant_no_shards() {
    let _loopback = Lan::new(0);
    crate::shards::check_old_voters(&Site::of(&agent_of("0.3.0"), "prod"));
    checked(4, "with voters of 0.3.0 no shard has an owner, and health asks for their upgrade");
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn commands_pass_between_0_4_0_and_this_version() {
    let _loopback = Lan::new(0);
    crate::applications::embedded::check_old_agents(Site::of(&agent_of("0.4.0"), "prod"));
    checked(3, "commands of either version ask either agent, which reaches the other; an application examines both");
}

/// The old agent makes the directory of keys and the state file. The new one has only these to find its cluster.
#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn what_a_released_agent_wrote_opens() {
    let _loopback = Lan::new(0);
    for release in chosen_releases().split(',') {
        let mut site = Site::of(&agent_of(release), "prod");
        assert_in_effect(&site, release);
        let state = site.dir.path().join("n2.json");
        let state = ["--state", state.to_str().expect("a path")];
        let first = site.agent("n1", &[]);
        let mut second = site.agent("n2", &[&state[..], &["--join", &first.bind]].concat());
        second.until_event("joined", "n1");
        second.signal(Signal::TERM);
        assert_eq!(second.wait().0, Some(0));
        let seed = first.bind.clone();
        first.signal(Signal::TERM);
        first.wait();
        site.program = current();
        let _first = site.spawn("n1", &seed, &[]).ready();
        site.agent("n2", &state).until_event("joined", "n1");
    }
    checked(2, "settings, keys and state files of each release start this agent, which finds its cluster by them");
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_seed_of_0_1_is_reported_as_another_version() {
    let _loopback = Lan::new(0);
    let mut site = Site::of(&agent_of("0.1"), "prod");
    let old = site.agent("old", &[]);
    site.program = current();
    let mut new = site.agent("new", &["--join", &old.bind]);
    let failed = new.until("join_failed", |line| line["event"] == "join_failed");
    assert_eq!(failed["failure"], "version", "{failed}");
    assert!(failed["reason"].as_str().is_some_and(|reason| reason.contains("version 0.1")), "{failed}");
    site.program = agent_of("0.1");
    let _caller = site.agent("caller", &["--join", &new.bind]);
    new.until_error("version 0.1");
    checked(3, "a node names version 0.1 as the reason, whichever of the two dials");
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_node_of_0_2_0_joins_with_a_certificate_issued_from_the_token() {
    let (_loopback, token) = (Lan::new(0), new_token());
    let with_token = |args: &[&str]| {
        let mut command = cluster_command();
        command.args(args).env("CLUSTER_TOKEN", &token);
        command
    };
    let site = Site { dir: tempfile::tempdir().expect("a temporary directory"), program: agent_of("0.2.0") };
    assert!(
        with_token(&["token", "issue", "--name", "old"]).arg(site.pki()).output().expect("it runs").status.success()
    );
    let mut new =
        Agent::run("new", with_token(&["agent", "--name", "new", "--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0"]));
    let mut old = site.agent("old", &["--join", &new.bind, "--admin", "127.0.0.1:0"]);
    old.until_event("joined", "new");
    new.until_event("joined", "old");
    for (from, to) in [(&old, "new"), (&new, "old")] {
        let asked = cluster(&["request", to, "well?", "--admin", from.admin.as_deref().expect("an admin address")]);
        assert_eq!(text(&asked.stdout), "well?\n", "{}", text(&asked.stderr));
    }
    checked(2, "0.2.0 joins a cluster of a token with files from `cluster token issue`; requests both ways");
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_token_of_0_3_0_admits_both_versions() {
    let _loopback = Lan::new(0);
    let site = Site::of(&agent_of("0.3.0"), "prod");
    let mut old = started_with_token(&site);
    let mut command = cluster_command();
    command.args(["agent", "--name", "new", "--bind", "127.0.0.1:0", "--join", &old.bind]);
    command.env("CLUSTER_TOKEN_FILE", stored("0.3.0", "token"));
    let mut new = Agent::run("new", command);
    old.until_event("joined", "new");
    new.until_event("joined", "db-1");
    checked(2, "0.3.0 and this agent form a cluster with nothing but the frozen token");
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_3_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.3.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_4_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.4.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_5_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.5.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_6_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.6.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_7_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.7.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn a_random_history_with_voters_of_0_8_0_has_one_holder_at_a_time() {
    crate::voters::history::check(Some(agent_of("0.8.0")));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn voters_of_0_2_0_and_0_3_0_are_upgraded_as_health_advises() {
    crate::voters::advice::upgrade_old_voters(agent_of("0.2.0"), agent_of("0.3.0"));
}

#[test]
#[ignore = "needs the released agents: cargo xtask compat"]
fn recovered_voters_roll_back_to_0_3_0_and_forward_again() {
    crate::voters::advice::roll_back_after_recovery(agent_of("0.3.0"));
}

/// The tokens of that voter were decades ahead of the clock, so only its file can keep them rising.
#[test]
#[ignore = "dials the fixed ports in a state file, so it needs a network of its own: cargo xtask compat"]
fn a_voter_that_0_4_0_has_recovered_goes_on_above_its_tokens() {
    let _loopback = Lan::new(0);
    let site = Site::new("prod");
    let state = site.dir.path().join("state.json");
    std::fs::copy(stored("0.4.0", "state-recovered.json"), &state).expect("copied");
    let voter =
        site.agent("db-3", &["--roster=db-3", "--admin=127.0.0.1:0", "--state", state.to_str().expect("a path")]);
    let admin = voter.admin.as_deref().expect("an admin address");
    let job = cluster(&["lock", "job", "--timeout=30s", "--admin", admin, "--", "printenv", "CLUSTER_LOCK_TOKEN"]);
    assert!(text(&job.stdout).trim().parse().is_ok_and(|token: u64| token > 4_000_000_000_000_001), "{job:?}");
    checked(1, "with the state file of a recovery by 0.4.0, this agent grants a higher token than that did");
}

#[test]
#[ignore = "needs the released wallet: cargo xtask compat"]
fn payouts_in_doubt_pass_between_0_6_0_and_this_version() {
    let _loopback = Lan::new(0);
    crate::durable::payouts::check_old_wallets(agent_of("0.6.0").parent().expect("a directory"));
    checked(2, "payouts that either version has left in doubt outlast a rollback, and are found and settled");
}
