//! Owners, targets, `watch` and locks at a member that does not vote, and the recovery of a lost majority.

use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use super::transcript::{EventStream, Transcript, spawn};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, cluster_command, has, within};

const AGENT: [&str; 4] = ["--admin", "127.0.0.1:0", "--meta", "role=db"];

/// Run in this order at a member that does not vote, while the lock `held` is taken.
const COMMANDS: [&str; 13] = [
    "kv set web/a=1",
    "kv set --file web/b=/dev/null",
    "owner user-7 --json",
    "targets",
    "targets --port 9100",
    "watch -- /missing",
    "lock free -E 9 --timeout 20s --hold-at-least 1ms --kill-after 1s -- true",
    "lock free -E 9 --timeout 20s -- /dev/null",
    "lock free -E 9 --timeout 20s -- /missing",
    "lock held --try -- true",
    "lock held --try -E 9 -- true",
    "lock held --timeout 0s -- true",
    "lock free --try --admin /missing -- true",
];

/// Scripts read what these print.
const PRINTING: [&str; 2] = ["owner user-7 --count 3 --meta role=db", "kv get web/a --node member --raw"];

/// The method, the route and the body.
const REQUESTS: [(&str, &str, &str); 8] = [
    ("GET", "/members?state=alive&complete=true&meta=role=db", ""),
    ("GET", "/members?state=nonsense", ""),
    ("GET", "/owners?key=user-7&count=2&meta=role=db", ""),
    ("GET", "/prometheus/targets", ""),
    ("GET", "/prometheus/targets?port=9100&meta=role=db", ""),
    ("POST", "/lock", r#"{"name": "held", "try": true}"#),
    ("POST", "/lock", r#"{"name": "held", "try": true, "confirm": true}"#),
    ("POST", "/roster/recover", r#"{"roster": ["member"], "stopped": []}"#),
];

pub(super) fn visit(transcript: &mut Transcript<'_>) {
    let site = Site::new("prod");
    let voters = site.cluster(2, &[&AGENT[..], &["--roster", "n1,n2"]].concat());
    let member = site.agent("member", &[&AGENT[..], &["--join", &voters[0].bind]].concat());
    for voter in ["n1", "n2"] {
        within(TIMEOUT, || has(get(admin(&member), "/members?meta=role=db").1, &format!(r#""node":"{voter}""#)));
    }
    let mut lock = EventStream::open(admin(&voters[0]), "POST /lock", r#"{"name": "held"}"#, transcript);
    lock.next(transcript);
    commands(&member, transcript);
    for (method, route, body) in REQUESTS {
        transcript.answer(&format!("{method} {route} {body}"), http(admin(&member), method, route, body));
    }
    // Their schema is a map, but relabelling rules name them.
    let (_, targets) = get(admin(&member), "/prometheus/targets?port=9100");
    transcript.value("the labels of a target", &serde_json::from_str::<Value>(&targets).expect("JSON")[0]["labels"]);
    watches(&member, transcript);
    recovery(voters, transcript);
}

fn admin(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn client(agent: &Agent, line: &str) -> Command {
    let mut command = cluster_command();
    command.args(line.split(' ')).env("CLUSTER_ADMIN", admin(agent));
    command
}

fn commands(agent: &Agent, transcript: &mut Transcript<'_>) {
    for line in COMMANDS {
        transcript.command(&format!("cluster {line}"), &client(agent, line).output().expect("it runs"));
    }
    for line in PRINTING {
        transcript.printed(&format!("cluster {line}"), &client(agent, line).output().expect("it runs"));
    }
}

fn watches(agent: &Agent, transcript: &mut Transcript<'_>) {
    for line in ["watch", "watch --prefix web/"] {
        let mut command = client(agent, line);
        command.args(["--", "sh", "-c", r"tr -d '\n'; echo"]);
        let mut watch = spawn("watch", command);
        transcript.value(&format!("cluster {line} passes"), &watch.until("its input", |_| true));
        watch.signal(Signal::TERM);
        transcript.exit(&format!("cluster {line} after SIGTERM"), watch);
    }
}

/// One of two voters is lost, and the majority with it.
fn recovery(mut voters: Vec<Agent>, transcript: &mut Transcript<'_>) {
    let mut job = client(&voters[0], "lock job -E 9 -- sh -c");
    job.arg("echo $CLUSTER_LOCK_TOKEN; exec sleep 100");
    let mut job = spawn("lock", job);
    job.until("its token", |_| true);
    voters.truncate(1);
    transcript.exit("cluster lock -E 9 when its lock is lost", job);
    let survivor = &voters[0];
    within(TIMEOUT, || has(get(admin(survivor), "/leaders").1, r#""missing":["n2"]"#));
    transcript.answer("GET /leaders without a majority", get(admin(survivor), "/leaders"));
    for line in ["lock free --try -- true", "recover n1", "recover n1 --stopped n2 --token-floor 7"] {
        let done = client(survivor, line).output().expect("it runs");
        transcript.command(&format!("cluster {line} without a majority"), &done);
    }
}
