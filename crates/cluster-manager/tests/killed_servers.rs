//! Clients of real server processes, which are killed. A call that a server holds is never answered, and its timeout is
//! longer than the test. A call that may be repeated goes elsewhere at the kernel's report, and the others fail once the
//! server's silence has confirmed it.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::Role;
use cluster_manager::pool::client::{AvoidReason, HostHealth, Policy, RetryError};
use cluster_manager::{
    CallError, Channel, Cluster, ClusterBuilder, ConnectionConfig, ConnectionManager, Credentials, Fate, NodeId, Pki,
    Profile, Retry, Router, StreamingCall, TypedRequest, follow_members,
};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use outside_tools::KilledOnDrop;
use outside_tools::wait::{bounded, ensure, until};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};

const TIMEOUT: Duration = Duration::from_secs(30);
const NEVER: Duration = Duration::from_secs(3_600);
const LOOK: Duration = Duration::from_millis(5);

/// If these variables are set, the process is a server: with this name, the keys in this directory, and this seed.
const NAME: &str = "SERVER_NAME";
const KEYS: &str = "SERVER_KEYS";
const SEED: &str = "SERVER_SEED";

/// Asks for the server's name. The server `held_by` does not answer.
#[derive(Serialize, Deserialize)]
struct Name {
    held_by: String,
}

impl TypedRequest for Name {
    const CHANNEL: Channel = Channel(1);
    type Reply = String;
}

/// The server sends one row, and never ends.
struct Rows;

impl StreamingCall for Rows {
    const CHANNEL: Channel = Name::CHANNEL;
    type Request = ();
    type Reply = u8;
}

type Call<'a> = LocalBoxFuture<'a, Result<String, RetryError<CallError>>>;

fn unix_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn builder(pki: &Pki, name: &str) -> ClusterBuilder {
    let credentials = pki.load_or_issue(Role::Node(node(name)), unix_s()).unwrap();
    Cluster::builder(credentials, Profile::Lan).bind(SocketAddr::from(([127, 0, 0, 1], 0)))
}

/// Not a test by itself: the process that the other tests kill.
#[tokio::test]
#[expect(clippy::print_stdout, reason = "how its parent learns what it does")]
async fn server() {
    let [Ok(name), Ok(keys)] = [NAME, KEYS].map(std::env::var) else { return };
    let builder = builder(&Pki::new(keys), &name);
    let router = Router::builder().answer(move |_, Name { held_by }| {
        let name = name.clone();
        async move {
            if held_by == name {
                println!("holds a call");
                std::future::pending::<()>().await;
            }
            Ok(name)
        }
    });
    let router = router.on_call::<Rows>(async |_, _, mut rows| {
        rows.send(&7).await?;
        std::future::pending().await
    });
    let cluster = builder.router(router.open_to_clients(Name::CHANNEL).build().unwrap()).start().await.unwrap();
    if let Ok(seed) = std::env::var(SEED) {
        cluster.join([seed.parse::<SocketAddr>().unwrap()]).await.unwrap();
    }
    println!("\nat {}", cluster.local_addr());
    // It ends by itself if its parent has been killed.
    tokio::time::sleep(4 * TIMEOUT).await;
}

struct Server {
    process: KilledOnDrop,
    lines: mpsc::Receiver<String>,
    addr: String,
}

impl Server {
    async fn start(keys: &Keys, name: &str, seed: Option<&Self>) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "server", "--nocapture"]).env(NAME, name).env(KEYS, keys.0.path());
        command.envs(seed.map(|seed| (SEED, &seed.addr)));
        let mut process = KilledOnDrop(command.stdout(Stdio::piped()).spawn().unwrap());
        let (output, (sender, lines)) = (BufReader::new(process.0.stdout.take().unwrap()), mpsc::channel(16));
        // The thread ends with the process.
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|it| sender.blocking_send(it)));
        let mut server = Self { process, lines, addr: String::new() };
        server.addr = bounded(TIMEOUT, "the server starts", server.says("at ")).await;
        server
    }

    /// The rest of the next line that begins with these words.
    async fn says(&mut self, words: &str) -> String {
        loop {
            if let Some(rest) = self.lines.recv().await.expect("the server runs").strip_prefix(words) {
                return rest.to_owned();
            }
        }
    }

    /// Makes calls until this server, which must be `a`, holds one.
    async fn hold<'a>(&mut self, client: &'a ConnectionManager, retry: Retry) -> Call<'a> {
        let held = async {
            loop {
                let mut call = ask(client, "a", retry);
                tokio::select! {
                    answer = &mut call => assert_ne!(answer.unwrap(), "a"),
                    _ = self.says("holds a call") => break Some(call),
                }
            }
        };
        bounded(TIMEOUT, "the server holds a call", held).await.unwrap()
    }

    fn kill(&mut self) {
        self.process.0.kill().unwrap();
    }
}

struct Keys(TempDir);

impl Keys {
    fn new() -> Self {
        let keys = Self(tempfile::tempdir().unwrap());
        keys.pki().init("test".parse().unwrap(), unix_s()).unwrap();
        keys
    }

    fn pki(&self) -> Pki {
        Pki::new(self.0.path())
    }

    fn of_client(&self) -> Credentials {
        self.pki().load_or_issue(Role::Client(node("app")), unix_s()).unwrap()
    }

    async fn client(&self, config: ConnectionConfig) -> ConnectionManager {
        ConnectionManager::start(&self.of_client(), config.with_policy(Policy::RoundRobin)).await.unwrap()
    }
}

fn ask<'a>(client: &'a ConnectionManager, held_by: &'a str, retry: Retry) -> Call<'a> {
    async move { client.ask(&Name { held_by: held_by.to_owned() }, retry, NEVER).await }.boxed_local()
}

fn host(client: &ConnectionManager, name: &str) -> Option<HostHealth> {
    client.hosts().into_iter().find(|host| host.node == Some(node(name)))
}

async fn hold_lifelines(client: &ConnectionManager, names: &[&str]) {
    until(TIMEOUT, LOOK, async || {
        drop(client.get_connection().await.unwrap());
        let is_held = |name: &&str| host(client, name).is_some_and(|host| host.has_lifeline);
        ensure(names.iter().all(is_held), format!("lifelines to {names:?}: {:?}", client.hosts()))
    })
    .await;
}

/// Kills `a` under two calls. Returns the one that may not be repeated, after the other has been answered by `b`.
async fn kill_under_calls<'a>(a: &mut Server, client: &'a ConnectionManager) -> Call<'a> {
    hold_lifelines(client, &["a", "b"]).await;
    let unrepeatable = a.hold(client, Retry::WhenUnsent).await;
    let repeatable = a.hold(client, Retry::Always).await;
    a.kill();
    assert_eq!(bounded(TIMEOUT, "an answer", repeatable).await.unwrap(), "b");
    for _ in 0..10 {
        assert_eq!(bounded(TIMEOUT, "an answer", ask(client, "", Retry::WhenUnsent)).await.unwrap(), "b");
    }
    assert_eq!((client.metrics().retries, client.metrics().failed), (1, 0));
    unrepeatable
}

#[tokio::test]
async fn a_client_with_a_fixed_list_leaves_a_killed_server_at_once() {
    let keys = Keys::new();
    let (mut a, b) = (Server::start(&keys, "a", None).await, Server::start(&keys, "b", None).await);
    let client = keys.client(ConnectionConfig::new([&a.addr, &b.addr])).await;
    let _waiting = kill_under_calls(&mut a, &client).await;
    let [a, b] = ["a", "b"].map(|name| host(&client, name).unwrap());
    // On a busy machine, the next dial may have failed already.
    assert!(matches!(a.avoided_because, Some(AvoidReason::ProcessEnded | AvoidReason::Unreachable)), "{a:?}");
    assert!(!a.is_connected && !a.has_lifeline, "{a:?}");
    assert_eq!((b.avoided_because, b.is_connected, b.has_lifeline), (None, true, true));
    assert_eq!(client.get_connection_preferring(&node("a")).await.unwrap().node(), &node("b"));
}

#[tokio::test]
async fn a_following_client_leaves_the_killed_node_that_it_observes() {
    let keys = Keys::new();
    let mut a = Server::start(&keys, "a", None).await;
    let b = Server::start(&keys, "b", Some(&a)).await;
    let client = keys.client(ConnectionConfig::new([&a.addr])).await;
    follow_members(&client, |_| true).await.unwrap();
    let _waiting = kill_under_calls(&mut a, &client).await;
    let _c = Server::start(&keys, "c", Some(&b)).await;
    hold_lifelines(&client, &["b", "c"]).await;
}

#[tokio::test]
async fn a_call_that_a_killed_server_held_may_have_run() {
    let keys = Keys::new();
    let (mut a, b) = (Server::start(&keys, "a", None).await, Server::start(&keys, "b", None).await);
    let client = keys.client(ConnectionConfig::new([&a.addr, &b.addr])).await;
    let waiting = kill_under_calls(&mut a, &client).await;
    let error = bounded(TIMEOUT, "the link ends", waiting).await.unwrap_err();
    assert_eq!(error.fate(), Fate::MaybeDelivered);
}

/// Only the confirmation gives this reason. The heartbeat, 7 s later, would speak of silence.
#[tokio::test]
async fn a_clients_stream_fails_once_the_crash_is_confirmed() {
    let keys = Keys::new();
    let mut a = Server::start(&keys, "a", None).await;
    let client = keys.client(ConnectionConfig::new([&a.addr])).await;
    hold_lifelines(&client, &["a"]).await;
    let (_items, mut rows) = client.open_call::<Rows>(None, Retry::Always, TIMEOUT).await.unwrap();
    assert_eq!(bounded(TIMEOUT, "a row", rows.next()).await.unwrap(), Some(7));
    a.kill();
    let error = bounded(TIMEOUT, "the end", rows.next()).await.unwrap_err();
    assert_eq!(error.to_string(), "the call was interrupted: the link to a has ended: its process has ended");
    assert_eq!((error.fate(), client.metrics().retries), (Fate::MaybeDelivered, 0));
}

/// A node closes its TCP port before it drains, which a client must not take for the end of the process.
#[tokio::test]
async fn a_server_that_shuts_down_finishes_its_repeatable_calls() {
    let (keys, has_begun, may_answer) = (Keys::new(), Arc::new(Notify::new()), Arc::new(Notify::new()));
    let signals = (Arc::clone(&has_begun), Arc::clone(&may_answer));
    let router = Router::builder().answer(move |_, _: Name| {
        let (has_begun, may_answer) = signals.clone();
        async move {
            has_begun.notify_one();
            may_answer.notified().await;
            Ok("a".to_owned())
        }
    });
    let a =
        builder(&keys.pki(), "a").router(router.open_to_clients(Name::CHANNEL).build().unwrap()).start().await.unwrap();
    let client = keys.client(ConnectionConfig::new([a.local_addr().to_string()])).await;
    hold_lifelines(&client, &["a"]).await;
    let shutdown = async {
        has_begun.notified().await;
        a.shutdown(TIMEOUT).await
    };
    let answer_at_last = async {
        until(TIMEOUT, LOOK, async || ensure(!host(&client, "a").unwrap().has_lifeline, "the lifeline ends")).await;
        assert_eq!(host(&client, "a").unwrap().avoided_because, None);
        may_answer.notify_one();
    };
    let all = async { tokio::join!(ask(&client, "", Retry::Always), shutdown, answer_at_last) };
    let (answer, report, ()) = bounded(TIMEOUT, "the shutdown", all).await;
    assert_eq!((answer.unwrap().as_str(), client.metrics().retries), ("a", 0));
    assert!(report.is_clean(), "{report}");
}

#[tokio::test]
async fn no_tcp_connection_is_made_unless_both_sides_want_a_lifeline() {
    let keys = Keys::new();
    let with = builder(&keys.pki(), "with").start().await.unwrap();
    let (without, other_program) = until(TIMEOUT, LOOK, async || {
        let builder = builder(&keys.pki(), "without").configure(|config| config.swim.lifelines = false);
        let without = builder.start().await.unwrap();
        TcpListener::bind(without.local_addr()).map(|listener| (without, listener))
    })
    .await;
    let config = || ConnectionConfig::new([&with, &without].map(|node| node.local_addr().to_string()));
    let (unwilling, willing) = (keys.client(config().with_lifelines(false)).await, keys.client(config()).await);
    for client in [&unwilling, &willing] {
        for name in ["without", "with"] {
            let is_linked = async || client.get_connection_preferring(&node(name)).await.unwrap().node() == &node(name);
            until(TIMEOUT, LOOK, async || ensure(is_linked().await, name)).await;
        }
    }
    // This lifeline was begun after all the others would have been.
    hold_lifelines(&willing, &["with"]).await;
    let kept = async || with.metrics().await.value("cluster_client_lifelines_kept", "");
    until(TIMEOUT, LOOK, async || ensure(kept().await == Some(1.0), "one lifeline")).await;
    assert_eq!(with.health().await.lifelines_kept, 0, "a client is no member");
    assert!(unwilling.hosts().iter().all(|host| !host.has_lifeline));
    other_program.set_nonblocking(true).unwrap();
    assert_eq!(other_program.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    willing.close(TIMEOUT).await;
    until(TIMEOUT, LOOK, async || ensure(kept().await == Some(0.0), "it ends with its client")).await;
}
