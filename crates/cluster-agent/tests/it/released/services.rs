//! The facts about tokens, member keys and locks, from two agents that have a token and a roster.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::stored;
use super::surface::{Facts, answer, shape};
use crate::admin::http;
use crate::agent::{Agent, TIMEOUT, command_of, text};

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

/// Scripts read what these print, so the text itself is a fact.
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

pub(super) fn visit(program: &Path, facts: &mut Facts) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let token = std::fs::read_to_string(stored("0.3.0", "token")).expect("a token");
    let command = |line: &str| {
        let mut command = command_of(program);
        command.args(line.split(' ')).current_dir(dir.path()).env("CLUSTER_TOKEN", &token);
        command
    };
    let agent = "agent --profile local --bind 127.0.0.1:0 --admin 127.0.0.1:0";
    let mut voter = Agent::run("n1", command(&format!("{agent} --name n1 --roster n1")));
    let other = Agent::run("n2", command(&format!("{agent} --name n2 --join {}", voter.bind)));
    voter.until_event("joined", "n2");
    let admin = voter.admin.as_deref().expect("an admin address");
    let client = |line: &str| {
        let mut client = command(line);
        client.env("CLUSTER_ADMIN", admin);
        client
    };

    let mut lock = EventStream::open(admin, "POST /lock", r#"{"name": "held"}"#, facts);
    let term = json!({ "name": "held", "token": lock.next(facts)["token"] });
    answer("POST /lock/left", http(admin, "POST", "/lock/left", &term.to_string()), facts);
    commands(client, facts);
    let mut watch = EventStream::open(admin, "GET /kv/watch?prefix=web/", "", facts);
    // The key that is there, and the end of what is there.
    watch.next(facts);
    watch.next(facts);
    for (method, route, body) in REQUESTS {
        answer(format!("{method} {route} {body}").trim_end(), http(admin, method, route, body), facts);
    }
    // The batch that also removes a key.
    watch.next(facts);

    let without_voters = Agent::run("n3", command(&format!("{agent} --name n3")));
    let refused =
        http(without_voters.admin.as_deref().expect("an admin address"), "POST", "/lock", r#"{"name": "free"}"#);
    answer("POST /lock without a roster", refused, facts);
    other.signal(Signal::STOP);
    let unanswered = http(admin, "POST", "/request/all", r#"{"text": "hello", "timeout_ms": 200}"#);
    answer("POST /request/all with a silent member", unanswered, facts);
    other.signal(Signal::CONT);

    let mut job = client("lock job -- sh -c");
    job.arg("echo $CLUSTER_LOCK_TOKEN; exec sleep 100");
    let mut job = spawn("lock", job);
    shape("cluster lock sets CLUSTER_LOCK_TOKEN", &job.until("its token", |_| true), facts);
    voter.signal(Signal::TERM);
    lock.next(facts);
    facts.insert(format!("cluster lock exits with {} when its agent stops", job.wait().0.expect("a code")));
}

fn commands(client: impl Fn(&str) -> Command, facts: &mut Facts) {
    for line in COMMANDS.into_iter().chain(PRINTING) {
        let done = client(line).output().expect("it runs");
        facts.insert(format!("cluster {line} exits with {}", done.status.code().expect("a code")));
        if PRINTING.contains(&line) {
            facts.insert(format!("cluster {line} prints {:?}", text(&done.stdout)));
        } else {
            shape(&format!("cluster {line} prints "), &serde_json::from_slice(&done.stdout).unwrap_or_default(), facts);
        }
    }
    let failed = client("lock free --timeout 20s -- sh -c").arg("exit 7").output().expect("it runs");
    facts.insert(format!("cluster lock exits with {} after `exit 7`", failed.status.code().expect("a code")));
    let mut watch = spawn("watch", client("kv watch web/"));
    for event in ["changed", "caught_up"] {
        shape(&format!("cluster kv watch prints {event} "), &watch.until(event, |line| line["event"] == event), facts);
    }
}

pub(super) fn spawn(name: &str, mut command: Command) -> Agent {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Agent::new(name, command)
}

/// A response of server-sent events.
pub(super) struct EventStream {
    request: &'static str,
    lines: Lines<BufReader<TcpStream>>,
}

impl EventStream {
    pub(super) fn open(admin: &str, request: &'static str, body: &str, facts: &mut Facts) -> Self {
        let mut stream = TcpStream::connect(admin).expect("the agent answers");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let head = format!("{request} HTTP/1.1\r\nHost: {admin}\r\nContent-Type: application/json");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("written");
        let mut events = Self { request, lines: BufReader::new(stream).lines() };
        facts.extend(events.after("HTTP/1.1").map(|status| format!("{request} {status:.3}")));
        events
    }

    /// Adds the facts of the next event, and returns its data: `null` if none comes.
    pub(super) fn next(&mut self, facts: &mut Facts) -> Value {
        let Some(name) = self.after("event:") else { return Value::Null };
        let data = self.after("data:").and_then(|data| serde_json::from_str(&data).ok()).unwrap_or_default();
        shape(&format!("{} event {name} ", self.request), &data, facts);
        data
    }

    /// The rest of the next line that has this prefix.
    fn after(&mut self, prefix: &str) -> Option<String> {
        // Keep-alive comments would renew the socket's timeout for ever.
        let deadline = Instant::now() + TIMEOUT;
        let mut lines = self.lines.by_ref().map_while(Result::ok).take_while(|_| Instant::now() < deadline);
        lines.find_map(|line| Some(line.strip_prefix(prefix)?.trim().to_owned()))
    }
}
