//! Failures are explained in words, and everything that can continue does.

use std::net::UdpSocket;

use rustix::process::Signal;

use crate::agent::{Site, cluster, cluster_command, text};

#[test]
fn an_unreachable_seed_is_reported_and_tried_until_it_is_there() {
    let site = Site::new("prod");
    let free = UdpSocket::bind("127.0.0.1:0").expect("a port").local_addr().expect("an address").to_string();
    let mut early = site.agent("early", &["--join", &free]);
    let failed = early.until("join_failed", |line| line["event"] == "join_failed");
    assert_eq!(failed["seed"], free.as_str());
    assert!(failed.get("node").is_none(), "{failed}");
    assert!(failed["reason"].as_str().is_some_and(|r| r.contains("no answer") || r.contains("no link")), "{failed}");
    let mut late = site.spawn("late", &free, &[]).ready();
    early.until_event("joined", "late");
    late.until_event("joined", "early");
}

#[test]
fn a_seed_of_another_cluster_is_named_as_the_cause() {
    let (ours, theirs) = (Site::new("prod"), Site::new("test"));
    let stranger = theirs.agent("s", &[]);
    let mut agent = ours.agent("a", &["--join", &stranger.bind]);
    let failed = agent.until("join_failed", |line| line["event"] == "join_failed");
    assert!(failed["reason"].as_str().is_some_and(|r| r.contains("another authority")), "{failed}");
}

#[test]
fn a_port_in_use_is_an_error_that_says_so() {
    let site = Site::new("prod");
    let first = site.agent("a", &[]);
    let (code, said, errors) = site.spawn("b", &first.bind, &[]).wait();
    assert_eq!((code, said.len()), (Some(1), 0));
    assert!(errors.contains(&first.bind) && errors.contains("another process holds the port"), "{errors}");
}

#[test]
fn without_keys_the_agent_prints_the_two_commands_that_make_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let pki = dir.path().join("none");
    let pki = pki.to_str().expect("a path");
    let agent = cluster(&["agent", "--name", "a", "--bind", "127.0.0.1:0", "--pki", pki]);
    assert_eq!(agent.status.code(), Some(1));
    let errors = text(&agent.stderr);
    for command in [format!("cluster pki init {pki} --cluster NAME"), format!("cluster pki issue {pki} --name a")] {
        assert!(errors.contains(&command), "{errors}");
    }
    assert!(cluster(&["pki", "init", pki, "--cluster", "c"]).status.success());
    assert!(cluster(&["pki", "issue", pki, "--name", "a"]).status.success());
    let again = cluster(&["pki", "init", pki, "--cluster", "c"]);
    assert_eq!(again.status.code(), Some(1));
    assert!(text(&again.stderr).contains("already holds a certificate authority"), "{}", text(&again.stderr));
}

#[test]
fn a_second_process_with_a_taken_name_is_rejected() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &[]);
    let (holder, seed) = (agents[1].bind.clone(), agents[0].bind.clone());
    // Once through another member, and once through the member that has the name.
    for through in [seed, holder.clone()] {
        let (code, _, errors) = site.spawn("n2", "127.0.0.1:0", &["--join", &through]).wait();
        assert_eq!(code, Some(1), "{errors}");
        assert!(errors.contains("the name n2 is taken") && errors.contains(&holder), "{errors}");
    }
    let fourth = site.agent("n4", &["--join", &holder]);
    for agent in &mut agents {
        agent.until_event("joined", &fourth.name);
        for event in ["failed", "left", "alive"] {
            assert!(!agent.has_said(event), "{} said {event}: {:#?}", agent.name, agent.said);
        }
    }
}

#[test]
fn a_shutdown_that_nobody_answers_ends_all_the_same_and_a_second_signal_ends_at_once() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--admin", "127.0.0.1:0"]);
    let (graceful, hurried) = (agents.remove(1), agents.remove(1));
    agents[0].signal(Signal::STOP);
    hurried.signal(Signal::STOP);
    // Both of its peers are stopped, so its leave cannot be acknowledged.
    graceful.signal(Signal::TERM);
    let (code, said, errors) = graceful.wait();
    assert_eq!(code, Some(0), "{errors}");
    let last = said.last().expect("a last line");
    assert_eq!((&last["event"], &last["phases"][0]["ok"]), (&"shutdown".into(), &false.into()), "{last}");
    assert_eq!(last["phases"][0]["acks"], 0, "{last}");
    let total: u64 = last["phases"].as_array().into_iter().flatten().filter_map(|p| p["ms"].as_u64()).sum();
    assert!(total < 8_000, "{last}");

    // It would wait five seconds for the stopped peer. Two signals in quick succession arrive as one, so this waits
    // until the first has taken effect: the agent then no longer counts itself as alive.
    hurried.signal(Signal::CONT);
    hurried.signal(Signal::TERM);
    let admin = hurried.admin.clone().expect("an address");
    let leaving = || !text(&cluster(&["members", "--admin", &admin, "--json"]).stdout).contains("\"left\"");
    while leaving() {
        std::thread::yield_now();
    }
    hurried.signal(Signal::TERM);
    assert_eq!(hurried.wait().0, Some(1));
}

/// As Helm and Compose leave them. Tries every variable that the help names.
#[test]
fn variables_that_are_set_and_empty_are_as_if_they_were_not() {
    let site = Site::new("prod");
    let help = cluster(&["agent", "--help"]);
    let help = text(&help.stdout);
    let names: Vec<&str> = help.split("[env: ").skip(1).filter_map(|rest| rest.split('=').next()).collect();
    assert!(names.len() >= 12 && names.contains(&"CLUSTER_ADVERTISE"), "{names:?}");
    let mut command = cluster_command();
    command.envs(names.iter().chain(&["CLUSTER_LOG"]).map(|name| (name, "")));
    let agent = site.spawn_with(command, "a", "127.0.0.1:0", &[]).ready();
    agent.signal(Signal::TERM);
    assert_eq!(agent.wait().0, Some(0));
}

#[test]
fn a_log_that_is_asked_for_in_words_nobody_knows_is_an_error() {
    for levels in ["cluster=loud", "dbug", "info,cluster_pool"] {
        let mut command = cluster_command();
        let output = command.args(["completions", "bash"]).env("CLUSTER_LOG", levels).output().expect("it runs");
        let said = text(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains("CLUSTER_LOG") && said.contains("debug"), "{said}");
    }
}

#[test]
fn usage_errors_end_with_two_and_say_what_is_allowed() {
    let site = Site::new("prod");
    let pki = site.pki();
    let pki = pki.to_str().expect("a path");
    for (args, said) in [
        (vec!["agent", "--bind", "127.0.0.1:0", "--pki", pki], "--name is missing"),
        (vec!["agent", "--name", "a", "--pki", pki], "--bind is missing"),
        (vec!["agent", "--name", "a", "--bind", "127.0.0.1:0", "--pki", pki, "--admin", "0.0.0.0:1"], "loopback"),
        (vec!["agent", "--name", "a b", "--bind", "127.0.0.1:0", "--pki", pki], "' ' at byte 1"),
        (vec!["agent", "--config", "/nonexistent.toml"], "cannot be read"),
        (vec!["agent", "--name", "a", "--bind", "0.0.0.0:0", "--pki", pki], "--advertise IP:PORT"),
        (vec!["members"], "--admin"),
        (vec!["nonsense"], "unrecognized subcommand"),
    ] {
        let output = cluster(&args);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", text(&output.stderr));
        assert!(text(&output.stderr).contains(said), "{args:?}: {}", text(&output.stderr));
    }
}
