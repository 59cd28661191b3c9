//! An agent that is left alone hands out lists only if it knows that the others are gone.

use std::io::BufRead as _;

use rustix::process::Signal;

use super::{admin, get_json, nodes, open_stream, run, spawn};
use crate::admin::get;
use crate::agent::{Site, TIMEOUT, has, within};

const FAST: [&str; 4] = ["--admin", "127.0.0.1:0", "--profile", "local"];

#[test]
fn an_isolated_agent_hands_out_no_list_until_the_others_are_back_or_forgotten() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &FAST);
    run(&agents[1], &["kv", "set", "web=1"]);
    within(TIMEOUT, || has(get(admin(&agents[0]), "/kv").1, "web"));
    let mut watch = spawn(&agents[0], &["watch", "--prefix", "web", "--", "cat"]);
    watch.until("the first list", |_| true);

    agents[1].signal(Signal::STOP);
    agents[0].until_event("failed", "n2");
    for path in ["/kv", "/owners?key=k", "/prometheus/targets?port=1", "/members?complete=true"] {
        let (status, body) = get(admin(&agents[0]), path);
        assert!(status == 503 && body.contains("isolated"), "{path}: {status} {body}");
    }
    watch.until_error("isolated");
    agents[1].signal(Signal::CONT);
    within(TIMEOUT, || {
        let (_, body) = get(admin(&agents[0]), "/kv");
        assert_ne!(body, "[]", "the member is back before its keys");
        has(body, "web")
    });
    run(&agents[1], &["kv", "set", "web=2"]);
    watch.until("the change", |list| list[0]["value"] == "2");
    assert_eq!(watch.said.len(), 2, "{:?}", watch.said);

    agents[1].signal(Signal::STOP);
    within(TIMEOUT, || has(get(admin(&agents[0]), "/members?state=failed").1, "n2"));
    run(&agents[0], &["forget", "n2"]);
    watch.until("the empty list", |list| nodes(list).is_empty());
}

#[test]
fn an_isolated_agent_ends_a_stream_of_keys_and_reports_no_departure() {
    let site = Site::new("prod");
    let agents = site.cluster(2, &FAST);
    run(&agents[1], &["kv", "set", "web=1"]);
    within(TIMEOUT, || has(get(admin(&agents[0]), "/kv").1, "web"));
    let mut lines = open_stream(admin(&agents[0]), "/kv/watch").lines().map(|line| line.expect("a line"));
    assert!(lines.any(|line| line == "event: caught_up"));
    agents[1].signal(Signal::STOP);
    // A chunk of the length 0 ends the body.
    let end = lines.take(100).find(|line| line == "0" || line.contains(r#""departed":true"#));
    assert_eq!(end.as_deref(), Some("0"));
}

#[test]
fn an_agent_that_goes_on_alone_answers() {
    let site = Site::new("prod");
    let settings = site.dir.path().join("alone.toml");
    std::fs::write(&settings, "[membership]\ngo_on_alone = true\n").expect("written");
    let mut agents = site.cluster(2, &[&FAST[..], &["--config", settings.to_str().expect("a path")]].concat());
    agents[1].signal(Signal::STOP);
    agents[0].until_event("failed", "n2");
    assert_eq!(run(&agents[0], &["owner", "k"]), "n1\n");
}

#[test]
fn the_survivor_of_two_kills_has_the_word_of_their_kernels_and_answers() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &FAST);
    within(TIMEOUT, || has(get_json(&agents[0], "/healthz").to_string(), "\"lifelines\":2,"));
    // Stopped first, so that neither can vote on the other.
    for signal in [Signal::STOP, Signal::KILL] {
        agents[1..].iter().for_each(|agent| agent.signal(signal));
    }
    agents[0].until_event("failed", "n2");
    agents[0].until_event("failed", "n3");
    assert!(!agents[0].has_said("isolated"));
    assert_eq!(run(&agents[0], &["owner", "k", "--count", "3"]), "n1\n");
}
