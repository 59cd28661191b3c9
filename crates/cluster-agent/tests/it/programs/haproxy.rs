//! The recipe in `deploy/recipes/haproxy`, with a real HAProxy if one is installed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use outside_tools::skip_without;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::runtime::Runtime;

use super::{admin, nodes, run, spawn};
use crate::agent::{Agent, Site, TIMEOUT, command_of, has, within};

const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/recipes/haproxy");

/// A program and its children. Killed on drop.
struct Group(Child);

impl Group {
    fn start(command: &mut Command) -> Self {
        Self(command.process_group(0).spawn().expect("it starts"))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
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
    skip_without!(HAPROXY, CURL, JQ);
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
        haproxy.0.id()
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
