//! The recipe in `deploy/recipes/haproxy`, with a real HAProxy if one is installed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use outside_tools::{KilledOnDrop, skip_without};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::Barrier;

use super::{admin, nodes, run, spawn};
use crate::agent::{Agent, Site, TIMEOUT, command_of, has, text, within};

const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/recipes/haproxy");

/// A program and its children. Killed on drop.
struct Group {
    leader: KilledOnDrop,
}

impl Group {
    fn start(command: &mut Command) -> Self {
        Self { leader: KilledOnDrop(command.process_group(0).spawn().expect("it starts")) }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.leader.0), Signal::KILL);
    }
}

/// A web server that answers with the name of its agent, and the script that announces it.
struct Service {
    addr: String,
    is_healthy: Arc<AtomicBool>,
    _announcer: Group,
}

impl Service {
    fn start(runtime: &Runtime, agent: &Agent) -> Self {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let addr = listener.local_addr().expect("an address").to_string();
        let is_healthy = Arc::new(AtomicBool::new(true));
        let flag = Arc::clone(&is_healthy);
        let health = move || async move {
            if flag.load(Ordering::SeqCst) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
        };
        let router = Router::new().route("/", get(agent.name.clone())).route("/health", get(health));
        runtime.spawn(axum::serve(listener, router).into_future());
        let programs = Path::new(env!("CARGO_BIN_EXE_cluster")).parent().expect("a directory");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("a PATH"));
        let mut announce = command_of(&Path::new(RECIPE).join("announce.sh"));
        announce.arg(&addr).env("PATH", path).env("CLUSTER_ADMIN", admin(agent));
        Self { addr, is_healthy, _announcer: Group::start(&mut announce) }
    }
}

/// Whether exactly these services answer a few requests.
fn served_by(front: &Path, expected: &[&str]) -> Result<(), String> {
    let request = |_| {
        let mut stream = UnixStream::connect(front)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer.lines().last().unwrap_or_default().to_owned())
    };
    let seen = (0..20).map(request).collect::<std::io::Result<BTreeSet<_>>>().map_err(|e| e.to_string())?;
    if seen.iter().eq(expected) { Ok(()) } else { Err(format!("answers from {seen:?}")) }
}

#[test]
fn haproxy_loses_no_backend_when_agents_restart_and_drops_an_unhealthy_one() {
    skip_without!(HAPROXY, CURL, JQ, TIMEOUT);
    let site = Site::new("prod");
    let path = |name: &str| site.dir.path().join(name).to_str().expect("a path").to_owned();
    let read = |name: &str| fs::read_to_string(path(name)).expect("it is there");
    let a = site.agent("a", &["--admin", &path("a")]);
    let start = |name: &str| site.agent(name, &["--admin", &path(name), "--join", &a.bind]);
    let b = start("b");
    let balancer = start("balancer");
    let runtime = Runtime::new().expect("a runtime");
    let services = [&a, &b].map(|agent| Service::start(&runtime, agent));
    run(&a, &["kv", "set", "web/typo=no address"]);
    within(TIMEOUT, || services.iter().try_for_each(|service| has(run(&a, &["kv", "get"]), &service.addr)));

    let backends = path("backends.cfg");
    let front = site.dir.path().join("front");
    fs::write(&backends, "backend web\n").expect("written");
    let mut haproxy = Command::new("haproxy");
    haproxy.args(["-W", "-f", &format!("{RECIPE}/haproxy.cfg"), "-f", &backends]).env("WEB_BIND", &front);
    let haproxy = Group::start(haproxy.stderr(File::create(path("log")).expect("created")));
    within(TIMEOUT, || has(read("log"), "Loading success"));

    // Prints each list when the recipe has handled it. A reload counts itself, and waits for HAProxy.
    let handler = r#"list=$(cat) && printf %s "$list" | "$0" "$@" && printf '%s\n' "$list""#;
    let reload = format!(
        r#"echo >>"$0/reloads"; kill -USR2 {}
        until [ "$(grep -c 'Loading success' "$0/log")" -gt "$(wc -l <"$0/reloads")" ]; do sleep 0.1; done"#,
        haproxy.leader.0.id()
    );
    let recipe = [&format!("{RECIPE}/backends.sh"), &backends, "timeout", "30", "sh", "-c", &reload, &path("")];
    let mut watch =
        spawn(&balancer, &[&["watch", "--prefix", "web/", "--", "sh", "-c", handler][..], &recipe].concat());
    let mut until_handled = |writers: &[&str]| {
        watch.until_from(watch.said.len(), &format!("keys of {writers:?}"), |list| nodes(list) == writers);
    };
    until_handled(&["a", "a", "b"]);
    within(TIMEOUT, || served_by(&front, &["a", "b"]));
    let reloads = read("reloads");

    b.signal(Signal::TERM);
    b.wait();
    until_handled(&["a", "a"]);
    assert_eq!(served_by(&front, &["a", "b"]), Ok(()), "without the agent of b");
    drop(balancer);
    assert_eq!(served_by(&front, &["a", "b"]), Ok(()), "without the agent of the balancer");
    let _restarted = ["balancer", "b"].map(start);
    until_handled(&["a", "a", "b"]);
    assert_eq!(served_by(&front, &["a", "b"]), Ok(()));
    assert_eq!(read("reloads"), reloads, "the backends never changed");

    services[1].is_healthy.store(false, Ordering::SeqCst);
    until_handled(&["a", "a"]);
    assert!(!read("backends.cfg").contains(&services[1].addr));
    within(TIMEOUT, || served_by(&front, &["a"]));
}

/// Runs `backends.sh` on keys with these values, with HAProxy's check as the reload. Returns the servers and the warnings.
fn backends(former: &[String], values: &[&str]) -> (Vec<String>, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("backends.cfg");
    fs::write(&file, String::from_iter(former.iter().map(|addr| format!("  server web {addr} check\n"))))
        .expect("written");
    let keys = Value::from_iter(values.iter().map(|value| json!({ "node": "a", "key": "web/x", "value": value })));
    let line = r#"printf %s "$1" | "$0/backends.sh" "$2" haproxy -c -f "$0/haproxy.cfg" -f "$2""#;
    let done = Command::new("sh").args(["-c", line, RECIPE, &keys.to_string()]).arg(&file).output().expect("it runs");
    assert!(done.status.success(), "{done:?}");
    let written = fs::read_to_string(file).expect("it is there");
    let servers = written.lines().filter_map(|line| line.strip_prefix("  server ")?.split(' ').nth(1));
    let mut servers = Vec::from_iter(servers.map(str::to_owned));
    servers.sort();
    (servers, text(&done.stderr))
}

#[test]
fn values_that_are_no_addresses_are_skipped_and_named() {
    skip_without!(HAPROXY, CURL, JQ);
    let good = ["127.0.0.1:1", "127.0.0.255:65535", "[0:0:0:0:0:0:0:1]:80", "[::1]:80", "[::FFFF:7F00:1]:80"];
    let ports = ["127.0.0.1:80800", "127.0.0.1:65536", "127.0.0.1:0", "127.0.0.1", "127.0.0.1:80\n", ""];
    let hosts = ["127.0.0.256:80", "127.0.1:80", "127..0.1:80", "127.0.0.08:80", "0.0.0.0:80", "localhost:80"];
    let ipv6 = ["[:::1]:80", "[1::2::3]:80", "[1:2]:80", "[12345::1]:80", "[1::2:3:4:5:6:7:8]:80", "[::]:80"];
    let bad = [ports, hosts, ipv6].concat();
    let (servers, warnings) = backends(&[], &[&bad[..], &good].concat());
    assert_eq!(servers, good);
    for value in bad {
        assert!(warnings.contains(&format!(r#""web/x" of a: {value:?}"#)), "{value}: {warnings}");
    }

    let mut announce = command_of(&Path::new(RECIPE).join("announce.sh"));
    announce.arg("localhost:0").stdout(Stdio::piped()).stderr(Stdio::piped());
    assert_eq!(Agent::new("announce.sh", announce).wait().0, Some(2));
}

#[test]
fn servers_whose_keys_have_gone_are_all_probed_at_once() {
    skip_without!(HAPROXY, CURL, JQ);
    let runtime = Runtime::new().expect("a runtime");
    // Each is silent until all have been asked.
    let all_asked = Arc::new(Barrier::new(10));
    let health = get(move || async move {
        all_asked.wait().await;
    });
    let mut former = Vec::new();
    for _ in 0..10 {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        former.push(listener.local_addr().expect("an address").to_string());
        runtime.spawn(axum::serve(listener, Router::new().route("/health", health.clone())).into_future());
    }
    former.sort();
    let (servers, _) = backends(&former, &["127.0.0.2:80"]);
    assert_eq!(servers, [former, vec!["127.0.0.2:80".to_owned()]].concat());
}

#[test]
fn a_reload_fails_for_a_bad_file_and_repeats_a_signal_that_was_dropped() {
    skip_without!(HAPROXY, PGREP);
    let dir = tempfile::tempdir().expect("a temporary directory");
    // Like a master that is still loading, this starts a worker only at the second signal.
    let master =
        r#"trap 'trap ": >reloaded; sleep 100 &" USR2' USR2; sleep 100 & echo $$ >pid; until wait; do :; done"#;
    let _master = Group::start(Command::new("sh").args(["-c", master]).current_dir(&dir));
    within(TIMEOUT, || has(fs::read_to_string(dir.path().join("pid")).unwrap_or_default(), "\n"));
    for (port, is_valid) in [(80_800, false), (8_080, true)] {
        fs::write(dir.path().join("web.cfg"), format!("backend web\n  server a 127.0.0.1:{port}\n")).expect("written");
        let mut reload = Command::new(format!("{RECIPE}/reload.sh"));
        reload.args(["pid", "-f", &format!("{RECIPE}/haproxy.cfg"), "-f", "web.cfg"]).current_dir(&dir);
        let done = reload.output().expect("it runs");
        assert_eq!([done.status.success(), dir.path().join("reloaded").exists()], [is_valid; 2], "{done:?}");
    }
}
