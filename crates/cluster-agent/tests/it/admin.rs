//! The admin address: health, metrics, explanations and a stream of events. Invalid requests get an error that lists
//! the valid ones.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::time::{Duration, Instant};

use outside_tools::wait::{self, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Site, TIMEOUT, cluster, cluster_command, text};

/// Sends one request, as any HTTP client does; returns the status and the body.
pub(crate) fn http(admin: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(admin).expect("the agent answers");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\nContent-Type: application/json");
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("written");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answered");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (status, body.to_owned())
}

pub(crate) fn get(admin: &str, path: &str) -> (u16, String) {
    http(admin, "GET", path, "")
}

fn error_of(answer: (u16, String)) -> (u16, String) {
    let told: Value = serde_json::from_str(&answer.1).unwrap_or_else(|e| panic!("{e}: {}", answer.1));
    (answer.0, told["error"].as_str().expect("an error").to_owned())
}

/// One value from `/metrics`.
pub(crate) fn number(admin: &str, series: &str) -> Option<f64> {
    let (status, page) = get(admin, "/metrics");
    assert_eq!(status, 200, "{page}");
    let line = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.map(|value| value.parse().expect("a number"))
}

/// Monitoring from other machines gets metrics and health under any host name, and nothing else.
#[test]
fn numbers_may_be_had_beside_the_admin_address() {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port").to_string();
    let _agent = Site::new("prod").agent("n1", &["--metrics", &free]);
    let ask = |path: &str| {
        let mut stream = TcpStream::connect(&free).expect("the agent answers");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: n1.example.org\r\n\r\n").expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("answered, and closed");
        answer
    };
    assert!(ask("/metrics").contains("cluster_live{node=\"n1\"} 1"));
    assert!(ask("/healthz").starts_with("HTTP/1.1 200"));
    for other in ["/members", "/leave"] {
        let answer = ask(other);
        assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("available: /metrics"), "{answer}");
    }
}

#[test]
fn health_numbers_and_explanations_follow_what_happens() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--profile", "local", "--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    assert_eq!(get(&admin, "/healthz").0, 200);
    let deadline = Instant::now() + TIMEOUT;
    while get(&admin, "/readyz").0 != 200 {
        assert!(Instant::now() < deadline, "{:?}", get(&admin, "/readyz"));
    }
    assert_eq!(number(&admin, "cluster_members{node=\"n1\",state=\"alive\"}"), Some(3.0));
    assert_eq!(number(&admin, "cluster_ready{node=\"n1\"}"), Some(1.0));
    let page = get(&admin, "/metrics").1;
    assert!(page.contains("# TYPE cluster_probes_total counter"));
    assert!(page.contains("# TYPE cluster_log_lines_lost_total counter"), "{page}");
    let mib = number(&admin, "process_resident_memory_bytes").map(|bytes| bytes / 1_048_576.0);
    assert!(mib.is_some_and(|mib| (1.0..1_000.0).contains(&mib)), "{mib:?}");
    assert!(number(&admin, "process_cpu_seconds_total").is_some_and(|seconds| seconds > 0.0), "{page}");
    let health = cluster(&["health", "--admin", &admin]);
    assert!(health.status.success(), "{}", text(&health.stderr));
    assert_eq!(text(&health.stdout), "ready: 2 other live members, 0 failed\n");

    // Without lifelines, only silence would show that a process has ended, and a survivor could not tell whether it is
    // isolated.
    for agent in &agents {
        let (admin, series) =
            (agent.admin.as_ref().expect("too"), format!("cluster_lifelines{{node=\"{}\"}}", agent.name));
        while number(admin, &series) != Some(2.0) {
            assert!(Instant::now() < deadline, "{} has no lifelines to both others", agent.name);
        }
    }
    agents.pop().expect("the third").signal(Signal::KILL);
    agents[0].until_event("failed", "n3");
    assert_eq!(number(&admin, "cluster_members{node=\"n1\",state=\"failed\"}"), Some(1.0));
    assert_eq!(number(&admin, "cluster_events_total{node=\"n1\",event=\"failed\"}"), Some(1.0));
    let explained = cluster(&["explain", "n3", "--admin", &admin]);
    assert!(explained.status.success(), "{}", text(&explained.stderr));
    let explained = text(&explained.stdout);
    assert!(explained.starts_with("n3 at 127.0.0.1:") && explained.contains(" is failed for "), "{explained}");
    for part in ["evidence     failed", "suspected by", "forgotten    in 72 h", "joined", "failed: silent for"] {
        assert!(explained.contains(part), "no {part:?} in {explained}");
    }
    let json: Value =
        serde_json::from_slice(&cluster(&["explain", "n3", "--admin", &admin, "--json"]).stdout).expect("JSON");
    assert_eq!((&json["state"], &json["own"]), (&"failed".into(), &false.into()));
    let accusers = json["last_case"]["event"]["evidence"]["accusers"].as_array().expect("with its evidence");
    assert!(!accusers.is_empty(), "{json}");

    // The last other member is dead, as its kernel reports, so this agent stays ready alone.
    agents.pop().expect("the second").signal(Signal::KILL);
    agents[0].until_event("failed", "n2");
    assert_eq!((get(&admin, "/healthz").0, get(&admin, "/readyz").0), (200, 200));
}

/// The kernel reports that the other process has ended, so the survivor knows that it is not isolated.
#[test]
fn the_survivor_of_two_is_ready() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    let lifelines = || number(&admin, "cluster_lifelines{node=\"n1\"}");
    wait::until_blocking(TIMEOUT, Duration::ZERO, || ensure(lifelines() == Some(1.0), "no kernel is asked"));
    agents[1].signal(Signal::KILL);
    agents[0].until_event("failed", "n2");
    assert_eq!((get(&admin, "/healthz").0, get(&admin, "/readyz").0), (200, 200));
}

/// The other node may be dead, or this one may be isolated.
#[test]
fn an_isolated_agent_is_not_ready_and_says_why() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &["--readiness", "majority", "--profile", "local", "--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    agents[1].signal(Signal::STOP);
    agents[0].until_event("failed", "n2");
    assert_eq!((get(&admin, "/healthz").0, get(&admin, "/readyz").0), (200, 503));
    let health = cluster(&["health", "--admin", &admin]);
    assert_eq!(health.status.code(), Some(1));
    assert!(text(&health.stdout).contains("this node is isolated"), "{}", text(&health.stdout));
    assert!(text(&health.stdout).contains(" [isolated]\n"), "{}", text(&health.stdout));
    assert!(cluster(&["health", "--live", "--admin", &admin]).status.success());
}

#[test]
fn invalid_admin_requests_get_errors_that_say_what_is_accepted() {
    let site = Site::new("prod");
    let agent = site.agent("n1", &["--admin", "127.0.0.1:0"]);
    let admin = agent.admin.expect("an admin address");
    let mut told = Vec::new();
    for (method, path, body) in [
        ("GET", "/member", ""),
        ("POST", "/members", ""),
        ("GET", "/leave", ""),
        ("GET", "/explain/nobody", ""),
        ("GET", "/explain/a%20b", ""),
        ("POST", "/send", ""),
        ("POST", "/send", "{\"node\": \"n2\""),
        ("POST", "/send", "{\"node\": \"n2\"}"),
        ("POST", "/send", "{\"node\": \"n2\", \"text\": \"x\", \"loud\": true}"),
        ("POST", "/send", "{\"node\": \"n2\", \"text\": \"x\", \"priority\": \"loud\"}"),
        ("POST", "/send", "{\"node\": \"n2\", \"text\": \"x\"}"),
        ("POST", "/request", "{\"node\": \"n2\", \"text\": \"x\"}"),
    ] {
        let (status, error) = error_of(http(&admin, method, path, body));
        told.push(format!("{method} {path} {body}\n    {status}: {error}"));
    }
    insta::assert_snapshot!(told.join("\n"));
    for path in ["/layers", "/layers/durable/state/ann"] {
        let routes = "GET /layers/LAYER, GET /layers/LAYER/ROUTE, POST /layers/LAYER/ROUTE";
        assert_eq!(error_of(get(&admin, path)), (404, format!("unknown path {path}; available: {routes}")));
    }
    let unknown = cluster(&["explain", "nobody", "--admin", &admin]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(
        text(&unknown.stderr).starts_with("error: nobody is not known here: it never joined"),
        "{}",
        text(&unknown.stderr)
    );
}

/// Browsers can reach loopback, too: requests from web pages are rejected, and so are host names made to resolve to it.
#[test]
fn cross_site_requests_are_rejected_and_stalled_connections_time_out() {
    let site = Site::new("prod");
    let agent = site.agent("n1", &["--admin", "127.0.0.1:0"]);
    let admin = agent.admin.expect("an admin address");
    for head in ["Host: evil.example", "Host: 127.0.0.1\r\nOrigin: https://evil.example"] {
        let mut stream = TcpStream::connect(&admin).expect("the agent answers");
        write!(stream, "POST /leave HTTP/1.1\r\n{head}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            .expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("answered");
        assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");
    }
    // Many more connections than there are places, all silent or half way through a question: each gives its place up.
    for begun in ["", "GET /mem"] {
        let silent: Vec<TcpStream> = (0..1_000).map(|_| TcpStream::connect(&admin).expect("it is taken")).collect();
        silent.iter().for_each(|mut stream| drop(write!(stream, "{begun}")));
        let members = cluster(&["members", "--admin", &admin]);
        assert!(members.status.success(), "{begun:?}: {}", text(&members.stderr));
    }
    // Nor does a client that is rejected and stays connected, or one whose announced body never arrives.
    for head in ["Host: evil.example\r\n", "Host: 127.0.0.1\r\nContent-Length: 100\r\n"] {
        // Each writes before the next connects, because the agent closes silent connections to make room.
        let request = format!("POST /send HTTP/1.1\r\n{head}\r\n");
        let send = |_| {
            let mut stream = TcpStream::connect(&admin).expect("it is taken");
            stream.write_all(request.as_bytes()).expect("written");
            stream
        };
        let _staying: Vec<TcpStream> = (0..80).map(send).collect();
        let answered = (0..3).any(|_| cluster(&["members", "--admin", &admin]).status.success());
        assert!(answered, "{head}");
    }
}

#[test]
fn events_are_streamed_from_a_snapshot_on_until_the_agent_ends() {
    let site = Site::new("prod");
    let agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    let mut command = cluster_command();
    let mut reader = command.args(["events", "--admin", &admin]).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(reader.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let snapshot: Value = serde_json::from_str(&lines.next().expect("a line")).expect("JSON");
    assert_eq!(snapshot["event"], "snapshot");
    assert_eq!(snapshot["members"].as_array().map(Vec::len), Some(2), "{snapshot}");
    let sent = cluster(&["send", "n1", "hello", "--admin", &agents[1].admin.clone().expect("an admin address")]);
    assert!(sent.status.success(), "{}", text(&sent.stderr));
    let mut last = snapshot["seq"].as_u64().expect("a number");
    let mut until = |word: &str| {
        let mut parsed = lines.by_ref().map(|line| serde_json::from_str::<Value>(&line).expect("JSON"));
        let found = parsed.find(|line| {
            if let Some(seq) = line["seq"].as_u64() {
                assert_eq!(seq, last + 1, "a gap: {line}");
                last = seq;
            }
            line["event"] == word
        });
        found.unwrap_or_else(|| panic!("no {word}"))
    };
    let message = until("message");
    assert_eq!((&message["node"], &message["text"]), (&"n2".into(), &"hello".into()));
    agents[1].signal(Signal::TERM);
    assert_eq!(until("left")["node"], "n2");
    agents[0].signal(Signal::TERM);
    // The command ends with the stream.
    assert!(lines.all(|line| line.starts_with('{')));
    assert!(reader.wait().expect("it ends").success());
}
