//! What programs in other languages rely on: true answers from the start, the description, owners, targets and `watch`.

mod haproxy;
mod isolation;
mod roles;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;

use cluster_manager::{NodeId, Placement};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, text};

const ADMIN: [&str; 2] = ["--admin", "127.0.0.1:0"];

fn admin(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn get_json(agent: &Agent, path: &str) -> Value {
    let (status, body) = get(admin(agent), path);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("JSON")
}

/// The output of a command, which must succeed.
fn run(agent: &Agent, args: &[&str]) -> String {
    let output = cluster_command().args(args).env("CLUSTER_ADMIN", admin(agent)).output().expect("it runs");
    assert!(output.status.success(), "{args:?}: {output:?}");
    text(&output.stdout)
}

/// Starts a command that prints JSON lines.
fn spawn(agent: &Agent, args: &[&str]) -> Agent {
    let mut command = cluster_command();
    command.args(args).env("CLUSTER_ADMIN", admin(agent)).stdout(Stdio::piped()).stderr(Stdio::piped());
    Agent::new(args[0], command)
}

fn nodes(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().map(|item| item["node"].as_str().expect("a name")).collect()
}

/// A stream that the agent has admitted.
pub(crate) fn open_stream(admin: &str, path: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(admin).expect("the agent answers");
    stream.set_read_timeout(Some(4 * TIMEOUT)).expect("a socket");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {admin}\r\n\r\n").expect("written");
    let mut stream = BufReader::new(stream);
    let mut status = String::new();
    stream.read_line(&mut status).expect("a head");
    assert_eq!(status.trim_end(), "HTTP/1.1 200 OK");
    stream
}

#[test]
fn an_agent_says_nothing_about_others_before_it_has_heard_them() {
    let site = Site::new("prod");
    let seed = site.agent("seed", &ADMIN);
    run(&seed, &["kv", "set", "web/seed=1"]);
    assert_eq!(nodes(&get_json(&seed, "/kv")), ["seed"], "a first node answers");
    seed.signal(Signal::STOP);

    let late = site.agent("late", &["--admin", "127.0.0.1:0", "--join", &seed.bind]);
    let mut events = spawn(&late, &["kv", "watch", "web/"]);
    let mut keys = spawn(&late, &["watch", "--prefix", "web/", "--", "cat"]);
    let mut members = spawn(&late, &["watch", "--", "cat"]);
    run(&late, &["kv", "set", "own=1"]);
    assert_eq!(run(&late, &["kv", "get", "own", "--node", "late"]), "1\n");
    assert_eq!(nodes(&get_json(&late, "/members")), ["late"], "an operator can still look");
    let admin = admin(&late);
    std::thread::scope(|threads| {
        for path in ["/kv", "/kv?node=seed", "/owners?key=k", "/prometheus/targets?port=1", "/members?complete=true"] {
            threads.spawn(move || {
                let (status, body) = get(admin, path);
                assert!(status == 503 && body.contains("has not joined"), "{path}: {status} {body}");
            });
        }
    });

    seed.signal(Signal::CONT);
    assert_eq!(events.until("anything", |_| true)["node"], "seed");
    events.until("caught_up", |line| line["event"] == "caught_up");
    assert_eq!(nodes(&keys.until("anything", |_| true)), ["seed"]);
    assert_eq!(nodes(&members.until("anything", |_| true)), ["late", "seed"]);
}

#[test]
fn filters_owners_and_targets_follow_the_members() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &ADMIN);
    run(&agents[1], &["meta", "my-role=db"]);
    agents[0].until("the role", |line| line["meta"]["my-role"] == "db");

    let names = ["n1", "n2", "n3"].map(|name| name.parse::<NodeId>().expect("a name"));
    let library = Placement::from_iter(names.map(|node| (node, String::new(), 1)));
    for (agent, key) in agents.iter().zip(["user 7", "a&b=ü", ""]) {
        let expected: String = library.owners(key, 2).iter().map(|node| format!("{node}\n")).collect();
        assert_eq!(run(agent, &["owner", key, "--count", "2"]), expected);
        assert_eq!(get_json(agent, "/owners?key=k")["placement"], library.id().to_string());
    }
    assert_eq!(run(&agents[0], &["owner", "k", "--count", "3", "--meta", "my-role=db"]), "n2\n");
    assert_eq!(cluster(&["owner", "k", "--meta", "my-role=x", "--admin", admin(&agents[0])]).status.code(), Some(1));

    let targets = run(&agents[0], &["targets", "--port", "9100", "--meta", "my-role=db"]);
    let labels = json!({
        "__meta_cluster_name": "prod",
        "__meta_cluster_node": "n2",
        "__meta_cluster_state": "alive",
        "__meta_cluster_meta_my_role": "db",
    });
    assert_eq!(targets.parse::<Value>().expect("JSON"), json!([{ "targets": ["127.0.0.1:9100"], "labels": labels }]));
    assert_eq!(get(admin(&agents[0]), "/prometheus/targets").0, 409);

    agents[2].signal(Signal::KILL);
    agents[0].until_event("failed", "n3");
    agents[1].signal(Signal::TERM);
    agents[0].until_event("left", "n2");
    assert_eq!(nodes(&get_json(&agents[0], "/members?state=failed")), ["n3"]);
    assert_eq!(get(admin(&agents[0]), "/members?state=dead").0, 400);
    assert_eq!(run(&agents[0], &["owner", "k", "--count", "3"]), "n1\n");
    let targets = get_json(&agents[0], "/prometheus/targets?port=1");
    let scraped = targets.as_array().expect("a list").iter().map(|group| &group["labels"]["__meta_cluster_node"]);
    assert_eq!(Vec::from_iter(scraped), ["n1", "n3"]);
}

#[test]
fn a_value_keeps_its_bytes_and_a_watch_fails_with_its_agent() {
    let site = Site::new("prod");
    let agent = site.agent("a", &ADMIN);
    let value = "{\r\n\t\"ü\": \"\\t\u{1b}\"\r\n}";
    let file = site.dir.path().join("value");
    std::fs::write(&file, value).expect("written");
    run(&agent, &["kv", "put", "key2=x", "--file", &format!("key={}", file.display())]);
    assert_eq!(run(&agent, &["kv", "get", "key", "--node", "a"]), format!("{value}\n"));
    assert_eq!(run(&agent, &["kv", "get", "key", "--node", "a", "--raw"]), value);
    for (query, count) in [("key=ke", 0), ("key=key&prefix=k", 1), ("key=key&prefix=key2", 0), ("prefix=key", 2)] {
        assert_eq!(nodes(&get_json(&agent, &format!("/kv?{query}"))).len(), count, "{query}");
    }
    let unknown = cluster(&["kv", "get", "--node", "nosuch", "--admin", admin(&agent)]);
    assert!(text(&unknown.stderr).contains("no member has this name"), "{unknown:?}");

    let mut watch = spawn(&agent, &["kv", "watch"]);
    watch.until("caught_up", |line| line["event"] == "caught_up");
    agent.signal(Signal::TERM);
    let (code, _, error) = watch.wait();
    assert!(code == Some(1) && error.contains("the agent at"), "{code:?}: {error}");
}

#[test]
fn watch_runs_its_command_for_each_change_and_again_after_a_failure() {
    let site = Site::new("prod");
    let a = site.agent("a", &ADMIN);
    let mut members = spawn(&a, &["watch", "--", "cat"]);
    members.until("the first list", |list| nodes(list) == ["a"]);
    let b = site.agent("b", &["--join", &a.bind]);
    members.until("the join", |list| nodes(list) == ["a", "b"]);
    b.signal(Signal::TERM);
    members.until("the leave", |list| list[1]["state"] == "left");

    let marker = site.dir.path().join("tried");
    let fails_once = r#"test -e "$0" && exec cat; touch "$0"; exit 3"#;
    let mut keys =
        spawn(&a, &["watch", "--prefix", "web/", "--", "sh", "-c", fails_once, marker.to_str().expect("a path")]);
    keys.until_error("sh has failed (exit status: 3)");
    keys.until("the second run", |_| true);
    run(&a, &["kv", "set", "db/a=0"]);
    run(&a, &["kv", "set", "web/a=1"]);
    keys.until("the key", |list| nodes(list) == ["a"]);
    keys.signal(Signal::TERM);
    let (code, lists, _) = keys.wait();
    assert_eq!((code, lists), (Some(0), vec![json!([]), json!([{ "node": "a", "key": "web/a", "value": "1" }])]));

    let (code, _, error) = spawn(&a, &["watch", "--", "./missing"]).wait();
    assert!(code == Some(1) && error.contains("./missing cannot be run"), "{code:?}: {error}");
}

#[test]
fn watch_names_a_command_that_does_not_end() {
    let site = Site::new("prod");
    let a = site.agent("a", &ADMIN);
    // It ends with its parent.
    let watch = spawn(&a, &["watch", "--", "sh", "-c", "while kill -0 $PPID 2>&-; do sleep 0.2; done"]);
    watch.until_error("sh has run for 1");
}

#[test]
fn watch_treats_a_list_that_fills_the_pipe_like_a_short_one() {
    let site = Site::new("prod");
    let a = site.agent("a", &ADMIN);
    for key in 0..4 {
        run(&a, &["kv", "set", &format!("web/{key}={}", "x".repeat(60_000))]);
    }
    let watch = |script| spawn(&a, &["watch", "--prefix", "web/", "--", "sh", "-c", script]);
    let (code, lists, _) = watch("kill $PPID; cat").wait();
    assert_eq!((code, lists.first().map(nodes)), (Some(0), Some(vec!["a"; 4])), "a signal lets the command finish");

    let mut late = watch("exec 3<&0; (while kill -0 $$; do sleep 0.01; done; cat <&3) &");
    late.until("the whole list, read in the background", |list| nodes(list).len() == 4);

    let mut unread = watch("exec 3<&0; while kill -0 $PPID; do sleep 1; done & echo 1");
    unread.until("the first run", |_| true);
    run(&a, &["kv", "del", "web/0"]);
    unread.until_from(1, "the next run, although a daemon has the input of the first", |_| true);
}

#[test]
fn errors_are_short_json_and_bodies_are_read_as_they_are_meant() {
    let agent = Site::new("prod").agent("a", &ADMIN);
    let admin = admin(&agent);
    let long = "ü".repeat(500_000);
    for (method, path, body, words) in [
        ("GET", "/explain/%ff", String::new(), "UTF-8"),
        ("GET", "/kv?key=%ff", String::new(), "utf-8"),
        ("GET", "/kv?prefx=a", String::new(), "prefix"),
        ("POST", "/kv", json!({ "set": long }).to_string(), "; send {"),
        ("POST", "/kv", json!({ "ttl_ms": 1.5 }).to_string(), "ttl_ms"),
        ("POST", "/roster", json!({ "roster": [long] }).to_string(), "not a valid node name"),
    ] {
        let (status, answer) = http(admin, method, path, &body);
        let error = answer.parse::<Value>().expect("JSON")["error"].to_string();
        assert!(status == 400 && error.len() < 5_000 && error.contains(words), "{path}: {status} {error:.200}");
    }
    assert_eq!(http(admin, "POST", "/kv", "\u{feff}{\"set\": {\"k\": \"v\"}, \"ttl_ms\": 1500.0}").0, 204);
}

#[test]
fn fields_by_position_and_repeated_parameters_are_read_as_in_version_0_3() {
    let agent = Site::new("prod").agent("a", &["--admin", "127.0.0.1:0", "--admin-role", "service"]);
    assert_eq!(http(admin(&agent), "POST", "/kv", r#"[{"k": "v"}, [], null]"#).0, 204);
    assert_eq!(get_json(&agent, "/kv?key=other&key=k")[0]["value"], "v");
}

/// `cargo xtask suite openapi` compares the schemas with the answers.
#[test]
fn the_description_is_whole_and_names_the_role_that_each_route_demands() {
    let agent = Site::new("prod").agent("a", &["--admin", "127.0.0.1:0", "--admin-role", "service"]);
    let description = get_json(&agent, "/openapi.json");
    for rest in description.to_string().split("\"$ref\":\"#").skip(1) {
        let pointer = rest.split('"').next().expect("a pointer");
        assert!(description.pointer(pointer).is_some(), "{pointer}");
    }
    assert_eq!(description["paths"]["/leave"]["post"]["tags"], json!(["operate"]));
    for (path, methods) in description["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            if operation["responses"]["200"]["content"]["text/event-stream"].is_null() {
                let (status, _) = http(admin(&agent), &method.to_uppercase(), &path.replace("{node}", "a"), "");
                assert!(operation["responses"][status.to_string()].is_object(), "{method} {path}: {status}");
                assert_eq!(status == 403, operation["tags"][0] == "operate", "{method} {path}: {status}");
            }
        }
    }
}

/// util-linux's `script` provides the terminal.
#[cfg(target_os = "linux")]
#[test]
fn in_a_terminal_values_are_escaped_and_top_ends_with_q() {
    outside_tools::skip_without!(SCRIPT);
    let site = Site::new("prod");
    let agent = site.agent("a", &ADMIN);
    run(&agent, &["kv", "set", "k=\u{1b}[2J"]);
    let mut command = std::process::Command::new("timeout");
    command.args(["30", "script", "-qec", r#""$AGENT" kv get k --node a && "$AGENT" top && stty -a"#, "/dev/null"]);
    command.env("AGENT", &site.program).env("CLUSTER_ADMIN", admin(&agent)).env("SHELL", "/bin/sh");
    let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut keyboard = terminal.stdin.take().expect("piped");
    keyboard.write_all(b"q").expect("typed");
    let output = terminal.wait_with_output().expect("it ends");
    let screen = text(&output.stdout);
    assert!(output.status.success() && screen.contains("\\u{1b}[2J"), "{output:?}");
    assert!(screen.contains(" icanon") && screen.contains(" echo "), "the terminal is restored: {screen}");
}
