//! Commands of real agents against a node in the test's process, whose application uses the agent's channel numbers.

use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::UNIX_EPOCH;

use cluster_admin::{Admin, AdminBuilder, Role};
use cluster_manager::{Channel, Cluster, NodeId, Pki, Profile, Router, message_fn, request_fn, stream_fn};
use tokio::runtime::Runtime;

use crate::admin::http;
use crate::agent::{Agent, Site, TIMEOUT, command_of, has, text};

struct Application {
    cluster: Cluster,
    /// How often any of its handlers has run.
    calls: Arc<AtomicUsize>,
    runtime: Runtime,
}

impl Application {
    fn start(site: &Site, seed: &mut Agent) -> Self {
        let calls = Arc::new(AtomicUsize::new(0));
        let router = Router::new();
        for channel in (1..=5).map(Channel) {
            let [messages, requests, streams] = [(); 3].map(|()| Arc::clone(&calls));
            router.on_message(channel, message_fn(move |_, _| counted(&messages, Ok(())))).unwrap();
            router.on_request(channel, request_fn(move |_, body| counted(&requests, Ok(body)))).unwrap();
            router.on_stream(channel, stream_fn(move |_, _| counted(&streams, ()))).unwrap();
        }
        let runtime = Runtime::new().unwrap();
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        let credentials = Pki::new(site.pki()).load_or_issue(&NodeId::new("app").unwrap(), now).unwrap();
        let builder = Cluster::builder(credentials, Profile::Lan).bind(([127, 0, 0, 1], 0).into());
        let cluster = runtime.block_on(builder.router(router).seeds([&seed.bind]).start()).unwrap();
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, cluster.ready()).await }).unwrap().unwrap();
        seed.until_event("joined", "app");
        Self { cluster, calls, runtime }
    }

    fn serve(&self, builder: AdminBuilder) -> Result<Admin, cluster_admin::Error> {
        self.runtime.block_on(builder.start(&self.cluster))
    }
}

fn counted<T>(calls: &AtomicUsize, outcome: T) -> std::future::Ready<T> {
    calls.fetch_add(1, Ordering::SeqCst);
    std::future::ready(outcome)
}

/// Both outputs of a command of the site's version.
fn run(site: &Site, line: &str) -> String {
    let done = command_of(&site.program).current_dir(site.dir.path()).args(line.split(' ')).output().unwrap();
    text(&done.stdout) + &text(&done.stderr)
}

fn on_loopback(role: Role) -> AdminBuilder {
    Admin::builder().loopback(([127, 0, 0, 1], 0).into(), role)
}

#[test]
fn no_command_runs_a_handler_of_an_application() {
    let site = Site::new("prod");
    run(&site, "pki issue pki --client ops");
    let mut agent = site.agent("n1", &["--admin", "127.0.0.1:0"]);
    let app = Application::start(&site, &mut agent);
    let at_agent = format!("--admin {}", agent.admin.as_ref().unwrap());
    let at_app = format!("--remote {} --pki pki --as ops", app.cluster.local_addr());
    for has_interface in [false, true, false] {
        let _admin = has_interface.then(|| app.serve(Admin::builder().remote(["ops".parse().unwrap()])).unwrap());
        for (command, at, without, with) in [
            ("request app hello", &at_agent, "serves no admin interface", "hello"),
            ("request --all hello", &at_agent, "serves no admin interface", "app: hello"),
            ("send app hello", &at_agent, "serves no admin interface", "nobody reads"),
            ("doctor", &at_agent, "1 of 2", "2 of 2"),
            ("doctor --pairs", &at_agent, "1 paths", "2 paths"),
            ("members", &at_app, "cluster-admin", "n1"),
            ("doctor --pairs", &at_app, "cluster-admin", "2 paths"),
            ("send app hello", &at_app, "cluster-admin", "nobody reads"),
        ] {
            let said = run(&site, &format!("{command} {at}"));
            assert_eq!(app.calls.load(Ordering::SeqCst), 0, "{command} {at}");
            has(said, if has_interface { with } else { without }).unwrap();
        }
    }
    let _admin = app.serve(Admin::builder()).unwrap();
    app.runtime.block_on(app.cluster.request(app.cluster.node(), Channel(2), "own", TIMEOUT)).unwrap();
    assert_eq!(app.calls.load(Ordering::SeqCst), 1, "the channel is still the application's");
}

#[test]
fn a_text_does_not_reach_the_inbox_of_an_application() {
    let site = Site::new("prod");
    let mut agent = site.agent("n1", &["--admin", "127.0.0.1:0"]);
    let app = Application::start(&site, &mut agent);
    for channel in 1..=5 {
        app.cluster.router().remove(Channel(channel));
    }
    let _inbox = app.cluster.peer(&"n1".parse().unwrap()).unwrap();
    has(run(&site, &format!("send app hi --admin {}", agent.admin.as_ref().unwrap())), "no admin interface").unwrap();
}

#[test]
fn an_interface_serves_only_where_and_whom_it_is_asked_to() {
    let site = Site::new("prod");
    run(&site, "pki issue pki --client intern");
    let mut agent = site.agent("n1", &[]);
    let app = Application::start(&site, &mut agent);
    let remote =
        |command| run(&site, &format!("{command} --remote {} --pki pki --as intern", app.cluster.local_addr()));
    let socket = site.dir.path().join("admin");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();
    has(app.serve(Admin::builder().socket(&socket).metrics(taken)).unwrap_err().to_string(), &taken.to_string())
        .unwrap();
    assert!(!socket.exists());
    let everywhere = Admin::builder().loopback(([0, 0, 0, 0], 0).into(), Role::Read);
    has(app.serve(everywhere).unwrap_err().to_string(), "not a loopback address").unwrap();

    let admin = app.serve(on_loopback(Role::Service).socket(&socket)).unwrap();
    let addr = admin.addresses().remove(0);
    has(remote("members"), "cluster-admin").unwrap();
    assert_eq!(http(&addr, "POST", "/drain", r#"{"drained":true}"#).0, 403);
    has(run(&site, "leave --admin ./admin"), "takes no requests to leave").unwrap();
    let requested = admin.leave_requested();
    has(run(&site, "leave --restart-within 9s --admin ./admin"), "is leaving").unwrap();
    assert_eq!(app.runtime.block_on(requested).unwrap().as_secs(), 9);
    drop(admin);
    assert!(!socket.exists() && TcpStream::connect(addr).is_err());

    let admin = app.serve(Admin::builder().remote(["ops".parse().unwrap()])).unwrap();
    has(app.serve(Admin::builder()).unwrap_err().to_string(), "already").unwrap();
    has(remote("members"), "n1").unwrap();
    has(remote("drain"), "read-only").unwrap();
    let mut events = command_of(&site.program);
    events.args(["events", "--as=intern", "--remote", &app.cluster.local_addr().to_string(), "--pki"]).arg(site.pki());
    events.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut events = Agent::new("events", events);
    events.until("its snapshot", |_| true);
    drop(admin);
    events.wait();
}
