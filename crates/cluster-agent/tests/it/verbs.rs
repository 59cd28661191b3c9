//! Commands that change a running agent.

use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Site, cluster, cluster_command, text};

/// The output of a command, which must succeed.
fn told(args: &[&str]) -> String {
    let output = cluster(args);
    assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn running_agents_are_joined_relabelled_messaged_and_inspected() {
    let site = Site::new("prod");
    let admin = ["--admin", "127.0.0.1:0"];
    let mut agents: Vec<_> = ["a", "b"].map(|name| site.agent(name, &admin).ready()).into();
    let [a, b] = [0, 1].map(|i| agents[i].admin.clone().expect("an admin address"));

    // Two clusters of one node each become one.
    let seed = agents[0].bind.clone();
    assert_eq!(told(&["join", &seed, "--admin", &b]), "joined through a\n");
    agents[0].until_event("joined", "b");
    let refused = cluster(&["join", "127.0.0.1:1", "--admin", &b]);
    assert!(!refused.status.success() && text(&refused.stderr).contains("127.0.0.1:1"), "{refused:?}");

    assert_eq!(told(&["meta", "role=db", "rack=7", "--admin", &b]), "rack=7\nrole=db\n");
    assert_eq!(told(&["meta", "role=web", "--unset", "rack", "--admin", &b]), "role=web\n");
    assert_eq!(told(&["meta", "--admin", &b]), "role=web\n", "nothing is changed where nothing is named");
    agents[0].until("its role", |line| line["event"] == "updated" && line["meta"]["role"] == "web");

    told(&["broadcast", "lunch", "--admin", &b]);
    agents[0].until("the broadcast", |line| line["event"] == "broadcast" && line.to_string().contains("lunch"));
    let long = cluster(&["broadcast", &"x".repeat(201), "--admin", &b]);
    assert!(text(&long.stderr).contains("at most 200"), "{long:?}");

    assert_eq!(told(&["reload", "--admin", &a]), "reloaded: no changes\n");
    assert_eq!(told(&["log", "debug", "--admin", &a]), "the log level is debug until the agent exits\n");
    let wrong = cluster(&["log", "cluster_pool=loud", "--admin", &a]);
    assert!(text(&wrong.stderr).contains("error, warn, info, debug, trace"), "{wrong:?}");

    told(&["reload", "--admin", &a]);
    let dir = site.dir.path().join("found");
    told(&["debug", dir.to_str().expect("a plain path"), "--admin", &a]);
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).expect("written");
    let health: Value = serde_json::from_str(&read("health.json")).expect("JSON");
    assert_eq!((&health["live"], &health["others"]), (&true.into(), &1.into()));
    let explained: Value = serde_json::from_str(&read("explained/b.json")).expect("JSON");
    assert!(explained["text"].as_str().is_some_and(|text| text.starts_with("b at")), "{explained}");
    for (file, part) in [
        ("members.json", "\"b\""),
        ("metrics.txt", "cluster_build_info"),
        ("doctor.json", "findings"),
        ("settings.txt", "observers: 10"),
        ("events.jsonl", r#""event":"joined","node":"b""#),
        ("log.txt", "cluster::reload"),
    ] {
        assert!(read(file).contains(part), "{file}");
    }
    let key = std::fs::read_to_string(site.pki().join("a.key")).expect("its key");
    let secret = key.lines().nth(1).expect("the key itself");
    for entry in std::fs::read_dir(&dir).expect("readable").flatten().filter(|entry| entry.path().is_file()) {
        assert!(!std::fs::read_to_string(entry.path()).expect("text").contains(secret), "{entry:?}");
    }
}

#[test]
fn a_member_that_will_not_be_back_is_forgotten_by_all() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--profile", "local", "--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an address");
    let unwilling = cluster(&["forget", "n3", "--admin", &admin]);
    assert!(
        text(&unwilling.stderr).contains("n3 is alive: only members that have failed or left can be forgotten"),
        "{unwilling:?}"
    );
    agents.pop().expect("the third").signal(Signal::KILL);
    agents.iter_mut().for_each(|agent| _ = agent.until_event("failed", "n3"));
    assert!(told(&["forget", "n3", "--admin", &admin]).starts_with("n3 is forgotten"));
    agents[1].until_event("reaped", "n3");
    for agent in &agents {
        let members = told(&["members", "--admin", agent.admin.as_deref().expect("an address")]);
        assert!(!members.contains("n3"), "{members}");
    }
    let unknown = cluster(&["forget", "n3", "--admin", &admin]);
    assert!(text(&unknown.stderr).contains("n3 is not known here"), "{unknown:?}");
}

/// The log level can be raised at run time, and the log can be written as JSON objects.
#[test]
fn the_log_says_more_when_it_is_told_to() {
    let site = Site::new("prod");
    let mut command = cluster_command();
    command.env("CLUSTER_LOG_FORMAT", "json");
    let agent = site.spawn_with(command, "a", "127.0.0.1:0", &["--admin", "127.0.0.1:0"]).ready();
    let admin = agent.admin.clone().expect("an address");
    // A failed dial appears only in the debug log.
    let dial_in_vain = || assert!(!cluster(&["join", "127.0.0.1:1", "--admin", &admin]).status.success());
    dial_in_vain();
    told(&["log", "debug", "--admin", &admin]);
    dial_in_vain();
    agent.signal(Signal::TERM);
    let (_, _, log) = agent.wait();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect("an object a line")).collect();
    assert!(lines.iter().all(|line| line["timestamp"].is_string() && line["level"].is_string()), "{log}");
    let failed = lines.iter().filter(|line| line["level"] == "DEBUG" && line["message"] == "dial failed").count();
    assert_eq!(failed, 1, "{log}");
}

#[test]
fn there_is_a_manual_page_for_each_command() {
    let dir = tempfile::tempdir().expect("a directory");
    told(&["man", dir.path().to_str().expect("a plain path")]);
    let page = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect("written");
    assert!(page("cluster.1").contains(".TH cluster 1"));
    assert!(page("cluster-agent.1").contains("CLUSTER_ADVERTISE"));
}
