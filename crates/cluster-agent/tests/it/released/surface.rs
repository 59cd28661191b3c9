//! All that a program can see of an agent, as lines of text. It asks the same of every version: what an old one does
//! not know yields no fact.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use super::{applications, durable, help, programs, services};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, command_of, text};

pub(crate) type Facts = BTreeSet<String>;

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

pub(super) fn of(program: &Path) -> Facts {
    let mut facts = Facts::new();
    help::read(program, &["cluster"], &mut facts);
    let site = Site::of(program, "prod");
    let mut agents = site.cluster(3, &["--profile", "local", "--admin", "127.0.0.1:0", "--zone", "eu"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    commands(program, &site, &admin, &mut facts);
    reads(&admin, &mut facts);
    agents.pop().expect("three").signal(Signal::KILL);
    agents[0].until_event("failed", "n3");
    reads(&admin, &mut facts);
    for (route, body) in WRITES {
        answer(
            &format!("POST {route}"),
            http(&admin, "POST", route, &body.replace("{seed}", &agents[1].bind)),
            &mut facts,
        );
    }
    facts.extend(first_streamed(&admin));
    endings(agents, &admin, &mut facts);
    std::thread::scope(|scope| {
        // It mostly waits for the first rates.
        let has_durable = facts.contains("cluster durable") && durable::can_visit();
        let of_durable = has_durable.then(|| scope.spawn(|| durable::visit(program)));
        // Before 0.3.0, an agent does not start with a token or a roster.
        if facts.contains("cluster token") {
            services::visit(program, &mut facts);
        }
        if facts.contains("cluster recover") {
            programs::visit(program, &mut facts);
        }
        if facts.contains("cluster drain") {
            applications::visit(program, &mut facts);
        }
        facts.extend(of_durable.into_iter().flat_map(|visit| visit.join().expect("the visit ends")));
    });
    facts
}

fn commands(program: &Path, site: &Site, admin: &str, facts: &mut Facts) {
    for line in COMMANDS {
        let mut command = command_of(program);
        command.args(line.split(' ')).current_dir(site.dir.path());
        if !line.starts_with("agent") {
            command.env("CLUSTER_ADMIN", admin);
        }
        let done = command.output().expect("it runs");
        if !text(&done.stderr).contains("unrecognized subcommand") {
            facts.insert(format!("cluster {line} exits with {}", done.status.code().expect("a code")));
            shape(&format!("cluster {line} prints "), &serde_json::from_slice(&done.stdout).unwrap_or_default(), facts);
        }
    }
}

fn reads(admin: &str, facts: &mut Facts) {
    for route in READS {
        answer(&format!("GET {route}"), get(admin, route), facts);
    }
    metrics(admin, facts);
}

pub(super) fn metrics(admin: &str, facts: &mut Facts) {
    for line in get(admin, "/metrics").1.lines() {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            facts.insert(format!("metric {typed}"));
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("metric {name} has the label {label}")));
        }
    }
}

pub(super) fn answer(request: &str, (status, body): (u16, String), facts: &mut Facts) {
    // A route that is unknown is no promise; an unknown member is.
    if status != 404 || request.ends_with("nobody") {
        facts.insert(format!("{request} {status}"));
        shape(&format!("{request} "), &serde_json::from_str(&body).unwrap_or_default(), facts);
    }
}

/// The beginning of `GET /events`, which never ends.
fn first_streamed(admin: &str) -> Facts {
    let mut stream = TcpStream::connect(admin).expect("the agent answers");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    write!(stream, "GET /events HTTP/1.1\r\nHost: {admin}\r\n\r\n").expect("written");
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let data = lines.find_map(|line| serde_json::from_str(line.strip_prefix("data:")?).ok());
    let mut facts = Facts::new();
    shape("GET /events ", &data.unwrap_or_default(), &mut facts);
    facts
}

/// One agent ends by request, the other by a signal.
fn endings(agents: Vec<Agent>, admin: &str, facts: &mut Facts) {
    agents[1].signal(Signal::TERM);
    answer("POST /leave", http(admin, "POST", "/leave", ""), facts);
    for (agent, how) in agents.into_iter().zip(["/leave", "SIGTERM"]) {
        let (code, lines, _log) = agent.wait();
        facts.insert(format!("cluster agent exits with {} after {how}", code.expect("a code")));
        let is_certain = |line: &&Value| ["ready", "joined", "failed", "message", "shutdown"].contains(&kind(line));
        lines.iter().filter(is_certain).for_each(|line| shape(&format!("event {} ", kind(line)), line, facts));
    }
}

fn kind(event: &Value) -> &str {
    event["event"].as_str().unwrap_or_default()
}

/// The fields of the events among these lines, and the keywords in them.
pub(super) fn of_events(lines: &Facts) -> Facts {
    let mut facts = Facts::new();
    for event in lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        shape(&format!("event {} ", kind(&event)), &event, &mut facts);
        for keyword in ["/evidence/accusation", "/evidence/finding", "/fault", "/failure", "/feature", "/of"] {
            facts.extend(event.pointer(keyword).map(|word| format!("event {} {keyword} {word}", kind(&event))));
        }
    }
    facts
}

/// A fact for each field, and one for its type unless it is `null`.
pub(super) fn shape(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| shape(&format!("{path}[]"), item, facts));
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                facts.insert(format!("{path}.{name}"));
                shape(&format!("{path}.{name}"), field, facts);
            }
            "object"
        }
    };
    facts.insert(format!("{}: {kind}", path.trim_end()));
}
