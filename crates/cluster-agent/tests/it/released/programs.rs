//! The facts that 0.4.0 added: owners, targets, `watch`, the description, locks on any member, shards and recovery.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use super::services::{EventStream, spawn};
use super::surface::{Facts, answer, metrics, shape};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, command_of, has, text, within};
use crate::shards::Server;

const AGENT: [&str; 6] = ["--profile", "local", "--admin", "127.0.0.1:0", "--meta", "role=db"];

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

/// Scripts read what these print, so the text itself is a fact.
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

pub(super) fn visit(program: &Path, facts: &mut Facts) {
    let site = Site::of(program, "prod");
    let voters = site.cluster(2, &[&AGENT[..], &["--roster", "n1,n2"]].concat());
    let mut member = site.agent("member", &[&AGENT[..], &["--join", &voters[0].bind]].concat());
    member.until_event("joined", "n2");
    let mut lock = EventStream::open(admin(&voters[0]), "POST /lock", r#"{"name": "held"}"#, facts);
    lock.next(facts);
    commands(program, &member, facts);
    for (method, route, body) in REQUESTS {
        answer(format!("{method} {route} {body}").trim_end(), http(admin(&member), method, route, body), facts);
    }
    description(admin(&member), facts);
    watches(program, &member, facts);
    shards(&site, &voters[0], facts);
    recovery(program, voters, facts);
}

fn admin(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn client(program: &Path, agent: &Agent, line: &str) -> Command {
    let mut command = command_of(program);
    command.args(line.split(' ')).env("CLUSTER_ADMIN", admin(agent));
    command
}

fn commands(program: &Path, agent: &Agent, facts: &mut Facts) {
    for line in COMMANDS.into_iter().chain(PRINTING) {
        let done = client(program, agent, line).output().expect("it runs");
        facts.insert(format!("cluster {line} exits with {}", done.status.code().expect("a code")));
        if PRINTING.contains(&line) {
            facts.insert(format!("cluster {line} prints {:?}", text(&done.stdout)));
        } else {
            shape(&format!("cluster {line} prints "), &serde_json::from_slice(&done.stdout).unwrap_or_default(), facts);
        }
    }
}

/// Generated clients name their methods after the operations, and the tag is the role that may call one.
fn description(admin: &str, facts: &mut Facts) {
    let description: Value = serde_json::from_str(&get(admin, "/openapi.json").1).unwrap_or_default();
    for (path, methods) in description["paths"].as_object().into_iter().flatten() {
        for (method, operation) in methods.as_object().into_iter().flatten() {
            let route = format!("GET /openapi.json describes {method} {path}");
            facts.insert(format!("{route} as {} for {}", operation["operationId"], operation["tags"][0]));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                facts.insert(format!("{route} with the parameter {}", parameter["name"]));
            }
        }
    }
}

fn watches(program: &Path, agent: &Agent, facts: &mut Facts) {
    for line in ["watch", "watch --prefix web/"] {
        let mut command = client(program, agent, line);
        command.args(["--", "sh", "-c", r"tr -d '\n'; echo"]);
        let mut watch = spawn("watch", command);
        shape(&format!("cluster {line} passes "), &watch.until("its input", |_| true), facts);
        watch.signal(Signal::TERM);
        facts.insert(format!("cluster {line} exits with {} after SIGTERM", watch.wait().0.expect("a code")));
    }
}

fn shards(site: &Site, voter: &Agent, facts: &mut Facts) {
    let _server = Server::start(site, "app", voter);
    within(TIMEOUT, || has(get(admin(voter), "/healthz").1, "orders"));
    let health: Value = serde_json::from_str(&get(admin(voter), "/healthz").1).unwrap_or_default();
    shape("GET /healthz .shards", &health["shards"], facts);
    metrics(admin(voter), facts);
}

/// One of two voters is lost, and the majority with it.
fn recovery(program: &Path, mut voters: Vec<Agent>, facts: &mut Facts) {
    let mut job = client(program, &voters[0], "lock job -E 9 -- sh -c");
    job.arg("echo $CLUSTER_LOCK_TOKEN; exec sleep 100");
    let mut job = spawn("lock", job);
    job.until("its token", |_| true);
    voters.truncate(1);
    facts.insert(format!("cluster lock -E 9 exits with {} when its lock is lost", job.wait().0.expect("a code")));
    let survivor = &voters[0];
    within(TIMEOUT, || has(get(admin(survivor), "/leaders").1, r#""missing":["n2"]"#));
    let leaders: Value = serde_json::from_str(&get(admin(survivor), "/leaders").1).unwrap_or_default();
    shape("GET /leaders .quorum", &leaders["quorum"], facts);
    for line in ["lock free --try -- true", "recover n1", "recover n1 --stopped n2 --token-floor 7"] {
        let done = client(program, survivor, line).output().expect("it runs");
        facts.insert(format!("cluster {line} exits with {} without a majority", done.status.code().expect("a code")));
    }
}
