//! What is sent to a member that has just restarted reaches its new process.

use std::time::Duration;

use outside_tools::wait;
use rustix::process::Signal;
use serde_json::json;

use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, has};

/// The timeout is below the 7 s after which QUIC gives up a link to a dead process.
fn post(from: &Agent, route: &str, text: &str) -> (u16, String) {
    let body = json!({"node": "n2", "text": text, "timeout_ms": 5_000}).to_string();
    http(from.admin.as_deref().expect("an admin address"), "POST", route, &body)
}

#[test]
fn a_member_that_was_killed_and_is_back_gets_the_next_message_and_request() {
    let site = Site::new("prod");
    let mut agents = site.cluster_on_fixed_ports(2, &["--admin", "127.0.0.1:0"]);
    let (mut second, mut first) = (agents.pop().expect("two"), agents.pop().expect("two"));
    for (route, moves) in [("/send", false), ("/request", false), ("/send", true), ("/request", true)] {
        assert_eq!(post(&first, route, "before").0, 200);
        let (bind, mark) = (if moves { "127.0.0.1:0".to_owned() } else { second.bind.clone() }, first.catch_up().len());
        second.signal(Signal::KILL);
        second.wait();
        second = site.spawn("n2", &bind, &["--join", &first.bind]).ready();
        first.until_from(mark, "alive", |line| line["event"] == "alive" && line["node"] == "n2");
        let (status, answer) = post(&first, route, "after");
        assert_eq!(status, 200, "{route}, at another address: {moves}: {answer}");
        if route == "/send" {
            second.until("the message", |line| line["text"] == "after");
        }
    }
}

/// The dial of the old address would outlast the request: QUIC gives it up after 7 s.
#[test]
fn a_request_during_a_restart_does_not_wait_for_the_old_address() {
    let site = Site::new("prod");
    let settings = site.dir.path().join("settings.toml");
    std::fs::write(&settings, "[pool]\ndial_timeout = \"60s\"").expect("written");
    let mut agents = site.cluster(2, &["--admin", "127.0.0.1:0", "--config", settings.to_str().expect("a path")]);
    let (second, mut first) = (agents.pop().expect("two"), agents.pop().expect("two"));
    let admin = |agent: &Agent| agent.admin.clone().expect("an admin address");
    http(&admin(&second), "POST", "/leave", r#"{"restart_within_ms": 60000}"#);
    second.wait();
    first.until_event("away", "n2");
    let (admin, body) = (admin(&first), r#"{"node": "n2", "text": "back?", "timeout_ms": 6500}"#);
    std::thread::scope(|scope| {
        let asked = scope.spawn(|| http(&admin, "POST", "/request", body));
        wait::until_blocking(TIMEOUT, Duration::ZERO, || has(get(&admin, "/explain/n2").1, "connecting"));
        let _second = site.agent("n2", &["--join", &first.bind]);
        let (status, answer) = asked.join().expect("no panic");
        assert_eq!(status, 200, "{answer}");
    });
}
