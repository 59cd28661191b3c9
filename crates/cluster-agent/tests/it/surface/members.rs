//! The routes and commands about members, at one of three agents, of which another is killed.

use std::time::Duration;

use outside_tools::wait;
use rustix::process::Signal;

use super::transcript::{EventStream, Transcript};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, cluster_command, has, text, within};

/// Asked before and after n3 is killed.
const READS: [&str; 13] = [
    "/",
    "/members",
    "/explain/n2",
    "/explain/n3",
    "/explain/nobody",
    "/healthz",
    "/readyz",
    "/metrics",
    "/doctor",
    "/doctor/pairs",
    "/debug/settings",
    "/debug/events",
    "/debug/log",
];

const WRITES: [(&str, &str); 8] = [
    ("/send", r#"{"node": "n2", "text": "hello", "priority": "high", "timeout_ms": 20000}"#),
    ("/request", r#"{"node": "n2", "text": "hello", "timeout_ms": 20000}"#),
    ("/meta", r#"{"meta": {"rack": "r1", "role": null}}"#),
    ("/broadcast", r#"{"text": "hello"}"#),
    ("/log", r#"{"levels": "warn"}"#),
    ("/reload", ""),
    ("/join", r#"{"seeds": ["{seed}"]}"#),
    ("/forget", r#"{"node": "n3"}"#),
];

/// Run in the directory of the keys, with `CLUSTER_ADMIN` set. None of them changes the cluster.
const COMMANDS: [&str; 17] = [
    "--version",
    "--no-such-flag",
    "agent",
    "agent --name a --bind 127.0.0.1:0 --pki missing",
    "config check missing.toml",
    "doctor --json",
    "explain n2 --json",
    "explain nobody",
    "health --json",
    "health --live",
    "members --json",
    "members --admin ./missing",
    "pki init pki --cluster prod",
    "pki show pki --json",
    "request n2 hello",
    "send n2 hello",
    "send nobody hello",
];

/// On a busy machine, these fail for a while: an answer can be late, and an agent reports that it is slow.
const CHECKS: [&str; 2] = ["doctor --json", "health --json"];

pub(super) fn visit(transcript: &mut Transcript<'_>) {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--admin", "127.0.0.1:0", "--zone", "eu"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    commands(&site, &admin, transcript);
    reads(&admin, transcript);
    agents.pop().expect("three").signal(Signal::KILL);
    agents[0].until_event("failed", "n3");
    transcript.note("n3 has failed:");
    reads(&admin, transcript);
    for (route, body) in WRITES {
        let answer = http(&admin, "POST", route, &body.replace("{seed}", &agents[1].bind));
        transcript.answer(&format!("POST {route}"), answer);
    }
    EventStream::open(&admin, "GET /events", "", transcript).next(transcript);
    endings(agents, &admin, transcript);
}

fn commands(site: &Site, admin: &str, transcript: &mut Transcript<'_>) {
    for line in COMMANDS {
        let mut command = cluster_command();
        command.args(line.split(' ')).current_dir(site.dir.path());
        if !line.starts_with("agent") {
            command.env("CLUSTER_ADMIN", admin);
        }
        let done = wait::until_blocking(TIMEOUT, Duration::from_millis(50), || {
            let done = command.output().expect("it runs");
            if CHECKS.contains(&line) && !done.status.success() { Err(text(&done.stdout)) } else { Ok(done) }
        });
        transcript.command(&format!("cluster {line}"), &done);
    }
}

fn reads(admin: &str, transcript: &mut Transcript<'_>) {
    within(TIMEOUT, || has(get(admin, "/readyz").1, r#""ready":true"#));
    for route in READS {
        transcript.answer(&format!("GET {route}"), get(admin, route));
    }
    transcript.scrape(admin);
}

/// One agent ends by request, the other by a signal.
fn endings(mut agents: Vec<Agent>, admin: &str, transcript: &mut Transcript<'_>) {
    let mut second = agents.pop().expect("two");
    transcript.value("event message", &second.until_event("message", "n1"));
    transcript.answer("POST /leave", http(admin, "POST", "/leave", ""));
    let lines = transcript.exit("cluster agent after /leave", agents.pop().expect("one"));
    for kind in ["ready", "shutdown"] {
        transcript.value(&format!("event {kind}"), lines.iter().find(|line| line["event"] == kind).expect(kind));
    }
    second.signal(Signal::TERM);
    transcript.exit("cluster agent after SIGTERM", second);
}
