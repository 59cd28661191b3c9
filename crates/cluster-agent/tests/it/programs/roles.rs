//! The default socket, the socket for services, and what readers cannot take from others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;

use super::{admin, get_json, nodes, open_stream, spawn};
use crate::admin::get;
use crate::agent::{Agent, Site, cluster, cluster_command, new_token, text};

#[test]
fn commands_find_the_agent_of_their_user_and_a_taken_socket_prevents_no_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let token = new_token();
    let command = |line: &str| {
        let mut command = cluster_command();
        command.args(line.split(' ')).env("CLUSTER_TOKEN", &token).env("CLUSTER_RUNTIME_DIR", dir.path());
        command.env_remove("CLUSTER_ADMIN_ROLE");
        command
    };
    let start = |name: &str| Agent::run(name, command(&format!("agent --name {name} --bind 127.0.0.1:0")));
    let ask = |line: &str| command(line).output().expect("it runs");
    let none = ask("members");
    assert!(none.status.code() == Some(2) && text(&none.stderr).contains("give --admin"), "{none:?}");

    let first = start("first");
    let second = start("second");
    second.until_error("another agent answers there");
    assert_eq!(second.admin, None);
    assert!(ask("kv set k=v").status.success());
    assert_eq!(text(&ask("kv get").stdout), "first k=v\n");

    // Killed, so that its socket stays behind.
    drop(first);
    let third = start("third");
    assert!(text(&ask("members").stdout).contains("third"));

    let private = Path::new(admin(&third)).parent().expect("a directory");
    fs::set_permissions(private, fs::Permissions::from_mode(0o777)).expect("changed");
    assert!(text(&ask("members").stderr).contains("mode 0700"));
    start("fourth").until_error("mode 0700");
}

#[test]
fn a_service_writes_keys_and_takes_locks_but_cannot_stop_the_agent() {
    let site = Site::new("prod");
    let socket = site.dir.path().join("service");
    let socket = socket.to_str().expect("a path");
    let _agent = site.agent("a", &["--profile", "local", "--roster", "a", "--service-socket", socket]);
    assert_eq!(fs::metadata(socket).expect("it is there").permissions().mode() & 0o777, 0o660);
    let ask = |args: &[&str]| cluster_command().args(args).env("CLUSTER_ADMIN", socket).output().expect("it runs");
    for args in [&["leave"][..], &["roster", "b"], &["meta", "zone=b"]] {
        let refused = ask(args);
        assert!(text(&refused.stderr).contains("only for reading, keys and locks"), "{refused:?}");
    }
    assert!(ask(&["kv", "set", "k=v"]).status.success());
    let top = ask(&["lock", "job", "--timeout", "30s", "--", env!("CARGO_BIN_EXE_cluster"), "top", "--once"]);
    assert!(text(&top.stdout).contains("locks (1): job on a"), "{top:?}");

    let bundle = site.dir.path().join("bundle");
    let saved = ask(&["debug", bundle.to_str().expect("a path")]);
    assert!(saved.status.success() && text(&saved.stderr).contains("log.txt"), "{saved:?}");
    assert!(bundle.join("leaders.json").exists() && !bundle.join("log.txt").exists());
}

#[test]
fn readers_that_use_up_their_places_leave_those_of_probes_locks_and_the_owner() {
    let site = Site::new("prod");
    let socket = site.dir.path().join("admin");
    let socket = socket.to_str().expect("a path");
    let agent = site.agent("a", &["--profile", "local", "--roster", "a", "--admin", "127.0.0.1:0", "--admin", socket]);
    let value = "v".repeat(60_000);
    for key in ["x", "y", "z"] {
        assert!(cluster(&["kv", "set", &format!("{key}={value}"), "--admin", socket]).status.success());
    }
    let _watchers = Vec::from_iter((0..32).map(|_| open_stream(admin(&agent), "/kv/watch")));
    for path in ["/kv/watch", "/events", "/kv"] {
        assert_eq!(get(admin(&agent), path).0, 503, "{path}");
    }
    assert_eq!(get_json(&agent, "/healthz")["live"], true);
    assert_eq!(nodes(&get_json(&agent, "/kv?key=x")), ["a"]);
    spawn(&agent, &["lock", "job", "--", "echo", "1"]).until("that it runs", |line| line == 1);
    spawn(&agent, &["events", "--admin", socket]).until("a snapshot", |line| line["event"] == "snapshot");
    let all = spawn(&agent, &["kv", "get", "--json", "--admin", socket]).until("the keys", |_| true);
    assert!(all == json!(["x", "y", "z"].map(|key| json!({ "node": "a", "key": key, "value": value }))));
}
