//! Tokens, member keys and locks, at two agents that have a token and a roster.

use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use super::transcript::{EventStream, Transcript, spawn};
use crate::admin::http;
use crate::agent::{Agent, cluster_command, new_token};

/// Run in this order, while the lock `held` is taken.
const COMMANDS: [&str; 17] = [
    "token new",
    "token show",
    "token show --token-file missing",
    "token issue issued --name n3",
    "token issue issued --client ops --for 1h",
    "health --json",
    "kv set web/a=1 web/b=2 --ttl 1h",
    "kv set no-value",
    "kv get --prefix web/ --json",
    "kv del web/b",
    "kv get web/b",
    "leaders --json",
    "lock free --timeout 20s -- true",
    "lock free",
    "lock held --timeout 100ms -- true",
    "roster n1",
    "roster ,",
];

/// Scripts read what these print.
const PRINTING: [&str; 4] = [
    "kv get",
    "kv get web/a --node n1",
    "lock free --timeout 20s -- printenv CLUSTER_LOCK_NAME",
    "request --all hello",
];

/// The method, the route and the body.
const REQUESTS: [(&str, &str, &str); 10] = [
    ("POST", "/kv", r#"{"set": {"web/c": "3"}, "remove": ["web/a"], "ttl_ms": 3600000}"#),
    ("POST", "/kv", r#"{"set": {"both": "1"}, "remove": ["both"]}"#),
    ("GET", "/kv", ""),
    ("GET", "/kv?node=n1&key=web/c&prefix=web/&limit=1", ""),
    ("GET", "/leaders", ""),
    ("GET", "/healthz", ""),
    ("POST", "/lock", r#"{"name": ""}"#),
    ("POST", "/roster", r#"{"roster": ["n1"]}"#),
    ("POST", "/roster", r#"{"roster": []}"#),
    ("POST", "/request/all", r#"{"text": "hello", "timeout_ms": 20000}"#),
];

pub(super) fn visit(transcript: &mut Transcript<'_>) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let token = new_token();
    let command = |line: &str| {
        let mut command = cluster_command();
        command.args(line.split(' ')).current_dir(dir.path()).env("CLUSTER_TOKEN", &token);
        command
    };
    let agent = "agent --bind 127.0.0.1:0 --admin 127.0.0.1:0";
    let mut voter = Agent::run("n1", command(&format!("{agent} --name n1 --roster n1 --state n1.json")));
    let other = Agent::run("n2", command(&format!("{agent} --name n2 --join {}", voter.bind)));
    voter.until_event("joined", "n2");
    let admin = voter.admin.as_deref().expect("an admin address");
    let client = |line: &str| {
        let mut client = command(line);
        client.env("CLUSTER_ADMIN", admin);
        client
    };

    let mut lock = EventStream::open(admin, "POST /lock", r#"{"name": "held"}"#, transcript);
    let term = json!({ "name": "held", "token": lock.next(transcript)["token"] });
    transcript.answer("POST /lock/left", http(admin, "POST", "/lock/left", &term.to_string()));
    commands(client, transcript);
    let mut watch = EventStream::open(admin, "GET /kv/watch?prefix=web/", "", transcript);
    // The key that is there, and the end of what is there.
    watch.next(transcript);
    watch.next(transcript);
    for (method, route, body) in REQUESTS {
        transcript.answer(&format!("{method} {route} {body}"), http(admin, method, route, body));
    }
    // The batch that also removes a key.
    watch.next(transcript);

    let without_voters = Agent::run("n3", command(&format!("{agent} --name n3")));
    let refused =
        http(without_voters.admin.as_deref().expect("an admin address"), "POST", "/lock", r#"{"name": "free"}"#);
    transcript.answer("POST /lock without a roster", refused);
    other.signal(Signal::STOP);
    let unanswered = http(admin, "POST", "/request/all", r#"{"text": "hello", "timeout_ms": 200}"#);
    transcript.answer("POST /request/all with a silent member", unanswered);
    other.signal(Signal::CONT);

    let mut job = client("lock job -- sh -c");
    job.arg("echo $CLUSTER_LOCK_TOKEN; exec sleep 100");
    let mut job = spawn("lock", job);
    transcript.value("CLUSTER_LOCK_TOKEN", &job.until("its token", |_| true));
    voter.signal(Signal::TERM);
    lock.next(transcript);
    transcript.exit("cluster lock when its agent stops", job);
}

fn commands(client: impl Fn(&str) -> Command, transcript: &mut Transcript<'_>) {
    for line in COMMANDS {
        transcript.command(&format!("cluster {line}"), &client(line).output().expect("it runs"));
    }
    for line in PRINTING {
        transcript.printed(&format!("cluster {line}"), &client(line).output().expect("it runs"));
    }
    let failed = client("lock free --timeout 20s -- sh -c").arg("exit 7").output().expect("it runs");
    transcript.command("cluster lock of `exit 7`", &failed);
    let mut watch = spawn("watch", client("kv watch web/"));
    for event in ["changed", "caught_up"] {
        transcript
            .value(&format!("cluster kv watch prints {event}"), &watch.until(event, |line| line["event"] == event));
    }
}
