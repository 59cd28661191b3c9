//! Agents that have a token instead of files: a wrong one, its rotation, and the way over to an authority.

use std::path::Path;
use std::process::{Command, Output};

use super::load::Load;
use crate::admin::get;
use crate::agent::{Agent, Site, checked, cluster, cluster_command, has, new_token, text};

/// With `token` in the variable, unless that is empty.
fn command(token: &str, args: &[&str]) -> Command {
    let mut command = cluster_command();
    command.args(args).env("CLUSTER_TOKEN", token);
    command
}

fn run(token: &str, args: &[&str]) -> Output {
    command(token, args).output().expect("it runs")
}

fn agent(name: &str, token: &str, args: &[&str]) -> Agent {
    let own = ["agent", "--name", name, "--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    Agent::run(name, command(token, &[&own, args].concat()))
}

fn admin(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn fingerprint(token: &str) -> String {
    text(&run(token, &["token", "show"]).stdout).split(' ').nth(1).expect("a fingerprint").to_owned()
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a path")
}

/// What `cluster health` prints for an agent whose seed has refused it.
fn health_of_refused(mut agent: Agent) -> String {
    assert_eq!(agent.until("join_failed", |line| line["event"] == "join_failed")["failure"], "other_cluster");
    text(&cluster(&["health", "--admin", admin(&agent)]).stdout)
}

#[test]
fn a_wrong_token_is_reported_as_that_on_both_sides() {
    let (right, wrong) = (new_token(), new_token());
    let first = agent("n1", &right, &[]);
    let (seed, own) = (fingerprint(&right), fingerprint(&wrong));
    for expect in [&[][..], &["--expect", "3"]] {
        let said = health_of_refused(agent("n2", &wrong, &[&["--join", &first.bind], expect].concat()));
        for words in [
            "this node refused the peer's certificate: it comes from a wrong token",
            &format!("the peer has token {seed} of cluster default; this node trusts token {own} of cluster default"),
            &format!("\ntoken {own} is trusted by this node; whoever has it can take any name"),
        ] {
            assert!(said.contains(words), "{words}: {said}");
        }
        assert!(!said.contains("accepted") && !said.contains("new cluster"), "{said}");
    }
    first.until_error(&format!(
        "the peer refused this node's certificate: it comes from a wrong token: give both nodes the same token \
         (this node has token {seed} of cluster default; the peer trusts token {own} of cluster default)"
    ));
}

#[test]
fn a_wrong_cluster_name_is_reported_as_that_on_both_sides() {
    let token = new_token();
    let first = agent("n1", &token, &["--cluster", "prod"]);
    let said = health_of_refused(agent("n2", &token, &["--join", &first.bind, "--cluster", "staging"]));
    assert!(said.contains("the cluster names differ: the peer is in prod, and this node in staging"), "{said}");
    assert!(!said.contains("wrong token") && !said.contains("same token"), "{said}");
    first.until_error("the cluster names differ: this node is in prod, and the peer in staging");
}

#[test]
fn a_token_is_no_value_of_a_flag_and_is_never_printed() {
    let (token, dir) = (new_token(), tempfile::tempdir().expect("a temporary directory"));
    let (file, cut) = (dir.path().join("agent.toml"), &token[..60]);
    std::fs::write(&file, format!("token-file = '{token}'")).expect("written");
    for (variable, args, words) in [
        ("", vec!["agent", "--token", &token], "--token-file"),
        ("", vec!["agent", "--token-file", &token], "is a token, not a path"),
        ("", vec!["agent", &token], "unexpected argument"),
        ("", vec!["agent", "--join", &token], "is not a valid seed"),
        ("", vec!["agent", "--config", path(&file)], "line 1 holds a token"),
        ("", vec!["agent"], "cluster token new"),
        (cut, vec!["agent"], "CLUSTER_TOKEN: the token has 60 characters instead of 77"),
        ("correct horse battery", vec!["agent"], "CLUSTER_TOKEN: it is not a token"),
    ] {
        let done = run(variable, &args);
        let said = text(&done.stderr);
        assert!(done.status.code() == Some(2) && said.contains(words), "{words}: {said}");
        assert!(!said.contains(&token[5..20]) && !said.contains("horse"), "{said}");
    }
    let running = agent("n1", &token, &[]);
    let settings = get(admin(&running), "/debug/settings").1;
    assert!(settings.contains(&fingerprint(&token)) && !settings.contains(&token[5..20]), "{settings}");
}

#[test]
fn a_token_is_rotated_under_load_without_a_lost_request() {
    let (old, new, dir) = (new_token(), new_token(), tempfile::tempdir().expect("a temporary directory"));
    let file = |name: &str| dir.path().join(name);
    let start = |name: &str, args: &[&str]| {
        std::fs::write(file(name), &old).expect("written");
        agent(name, "", &[args, &["--token-file", path(&file(name))]].concat())
    };
    let mut agents = vec![start("n1", &[])];
    let seed = agents[0].bind.clone();
    agents.extend(["n2", "n3"].map(|name| start(name, &["--join", &seed])));
    for (at, other) in [(0, "n2"), (0, "n3"), (1, "n1"), (1, "n3"), (2, "n1"), (2, "n2")] {
        agents[at].until_event("link_up", other);
        agents[at].until_event("joined", other);
    }
    let load = Load::begin(&agents);
    for round in [format!("{old}\n{new}"), format!("{new}\n{old}"), new.clone()] {
        for agent in &agents {
            load.pass(12);
            std::fs::write(file(&agent.name), &round).expect("written");
            assert!(cluster(&["reload", "--admin", admin(agent)]).status.success());
        }
    }
    agent("stale", &old, &["--join", &seed]).until("its refusal", |line| line["failure"] == "other_cluster");
    agent("fresh", &new, &["--join", &seed]).until_event("joined", "n3");
    load.pass(100);
    let answered = load.end();
    for agent in &mut agents {
        let accused = agent.catch_up().iter().filter(|line| line["event"] == "failed" && line["node"] != "fresh");
        assert_eq!(accused.count(), 0, "{:#?}", agent.said);
    }
    checked(3, &format!("a token rotated in three rounds: {answered} requests, none lost; the old one is refused"));
}

/// Each node is one step further on the way, and each can join the one before.
#[test]
fn a_cluster_goes_over_from_a_token_to_an_authority() {
    let (token, site) = (new_token(), Site::new("default"));
    let (pki, authority) = (site.pki(), site.pki().join("ca.crt"));
    let steps: [(&str, &[&str]); 4] = [
        (&token, &[]),
        (&token, &["--ca", path(&authority)]),
        (&token, &["--pki", path(&pki)]),
        ("", &["--pki", path(&pki)]),
    ];
    for pair in steps.windows(2) {
        let before = agent("before", pair[0].0, pair[0].1);
        agent("after", pair[1].0, &[pair[1].1, &["--join", &before.bind]].concat()).until_event("joined", "before");
    }
    let last = site.agent("last", &[]);
    agent("holder", &token, &["--join", &last.bind]).until("its refusal", |line| line["failure"] == "other_cluster");
}

#[test]
fn a_client_gets_a_certificate_instead_of_the_token() {
    let (token, site) = (new_token(), Site::new("prod"));
    let (first, dir) = (agent("n1", &token, &[]), site.dir.path().join("issued"));
    assert!(run(&token, &["token", "issue", path(&dir), "--client", "ops"]).status.success());
    let ask = ["members", "--remote", &first.bind, "--as", "ops"];
    for done in [run("", &[&ask[..], &["--pki", path(&dir)]].concat()), run(&token, &ask)] {
        assert!(text(&done.stdout).contains("n1"), "{}", text(&done.stderr));
    }
    assert!(!dir.join("ca.key").exists());
    let refused = run(&token, &["token", "issue", path(&site.pki()), "--client", "ops"]);
    has(text(&refused.stderr), "already holds a certificate authority").expect("another authority is not replaced");
}
