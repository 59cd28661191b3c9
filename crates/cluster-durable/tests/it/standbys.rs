//! A real PostgreSQL with a synchronous standby, through a fail-over and a switch-over.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_durable::Settings;
use cluster_durable::store::{self, Commit, Message, Position, Store};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use crate::fleet::{S, Step, append};
use crate::node::Node;
use crate::postgres::{SOCKET, until};
use crate::stores::first_due;

/// A pooler that chooses a server for each statement. So a test decides which connection a read happens to get.
struct Router {
    dir: TempDir,
    routes: Arc<Mutex<Routes>>,
    _tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Routes {
    reads: PathBuf,
    writes: PathBuf,
    /// As for a pooler, only what begins with `SELECT` or `SHOW` is a read.
    goes_by_verb: bool,
    /// The reads that another server than that of the writes has answered.
    strays: usize,
}

impl Router {
    fn new(server: &Postgres) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
        let routes =
            Routes { reads: server.host().into(), writes: server.host().into(), goes_by_verb: false, strays: 0 };
        let routes = Arc::new(Mutex::new(routes));
        let shared = Arc::clone(&routes);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut clients = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                clients.spawn(pass_on(client, Arc::clone(&shared)));
            }
        });
        Self { dir, routes, _tasks: tasks }
    }

    async fn connect(&self) -> Arc<dyn Store> {
        store::connect(&format!("postgres://postgres@/postgres?host={}", self.dir.path().display())).await.unwrap()
    }

    fn send(&self, reads: &Postgres, writes: &Postgres) {
        let routes = &mut *self.routes.lock().unwrap();
        (routes.reads, routes.writes) = (reads.host().into(), writes.host().into());
    }

    fn strays(&self) -> usize {
        self.routes.lock().unwrap().strays
    }
}

/// Reads messages up to one whose type is among `last`.
async fn messages(from: &mut UnixStream, last: &[u8]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let (kind, len) = (from.read_u8().await?, from.read_u32().await?);
        bytes.push(kind);
        bytes.extend(len.to_be_bytes());
        from.take(u64::from(len) - 4).read_to_end(&mut bytes).await?;
        if last.contains(&kind) {
            return Ok(bytes);
        }
    }
}

/// Uses a new session, and returns its greeting and its answer.
async fn exchange(server: &Path, startup: &[u8], statement: &[u8]) -> io::Result<[Vec<u8>; 2]> {
    let mut server = UnixStream::connect(server.join(SOCKET)).await?;
    server.write_all(startup).await?;
    let greeting = messages(&mut server, b"Z").await?;
    server.write_all(statement).await?;
    Ok([greeting, if statement.is_empty() { Vec::new() } else { messages(&mut server, b"Z").await? }])
}

async fn pass_on(mut client: UnixStream, routes: Arc<Mutex<Routes>>) -> io::Result<()> {
    let len = client.read_u32().await?;
    let mut startup = len.to_be_bytes().to_vec();
    (&mut client).take(u64::from(len) - 4).read_to_end(&mut startup).await?;
    let writes = routes.lock().unwrap().writes.clone();
    client.write_all(&exchange(&writes, &startup, &[]).await?[0]).await?;
    loop {
        let statement = messages(&mut client, b"QS").await?;
        let text = String::from_utf8_lossy(&statement[5..]).trim_start_matches('\0').to_owned();
        let Routes { reads, writes, goes_by_verb, .. } = routes.lock().unwrap().clone();
        let is_read = if goes_by_verb {
            text.starts_with("SELECT") || text.starts_with("SHOW")
        } else {
            !text.contains("CREATE") && (text.contains("durable_read") || text.contains("durable_due"))
        };
        let server = if is_read { &reads } else { &writes };
        let [_, answer] = exchange(server, &startup, &statement).await?;
        let is_poll_in_vain = text.contains("durable_due") && !String::from_utf8_lossy(&answer).contains("timer");
        routes.lock().unwrap().strays += usize::from(*server != writes && !is_poll_in_vain);
        client.write_all(&answer).await?;
    }
}

async fn pair() -> (Postgres, Postgres) {
    let primary = Postgres::new().await.unwrap();
    let standby = primary.add_standby().await.unwrap();
    (primary, standby)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_former_primary_that_starts_again_costs_no_acknowledged_write() {
    skip_without!(POSTGRES);
    let (mut former, promoted) = pair().await;
    let router = Router::new(&former);
    let node = Node::start(router.connect().await, Settings::default()).await;
    node.ask("k", &[append("a")]).await;
    former.crash();
    promoted.promote().await.unwrap();
    router.send(&promoted, &promoted);
    assert_eq!(node.texts.ask_with_id("k", Some("b"), vec![append("b")], 60 * S).await.unwrap(), 2);
    former.restart().await.unwrap();

    // One after the other, since the error of a missed id would hide a lost write.
    for (id, length) in [("c", 3), ("b", 2)] {
        let strays = router.strays();
        router.send(&former, &promoted);
        let mend = async {
            until(async || router.strays() >= strays + 2 && node.problem("durable_store_stale").await.is_some()).await;
            router.send(&promoted, &promoted);
            std::future::pending().await
        };
        let answer = tokio::select! {
            answer = node.texts.ask_with_id("k", Some(id), vec![append(id)], 60 * S) => answer,
            never = mend => never,
        };
        router.send(&promoted, &promoted);
        assert_eq!((answer.unwrap(), &*node.text("k").await), (length, "abc"), "{id}");
    }
    assert!(node.problem("durable_store_stale").await.is_some());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn timers_are_applied_once_through_a_switch_over() {
    skip_without!(POSTGRES);
    let (former, promoted) = pair().await;
    let router = Router::new(&former);
    let node = Node::start(router.connect().await, Settings::default()).await;
    // A timer's own state would be read from the former primary too, and hide a repeat. So each sends a message.
    let count = Step::Send("count".into(), vec![append("x")], Duration::ZERO);
    node.ask("k", &vec![Step::Send("timer".into(), vec![count], 3 * S); 20]).await;
    former.set("default_transaction_read_only", "on").await.unwrap();
    promoted.promote().await.unwrap();

    router.send(&former, &promoted);
    until(async || {
        let has_repeats = promoted.sql("SELECT count(*) > 20 FROM durable_messages").await.unwrap() == "t";
        has_repeats || node.problem("durable_store_fails").await.is_some_and(|it| it.contains("read messages"))
    })
    .await;
    router.send(&promoted, &promoted);
    promoted.until("SELECT count(*) FROM durable_messages", "0").await.unwrap();
    assert_eq!(node.text("count").await.len(), 20);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_pooler_that_sends_reads_to_a_lagging_standby_costs_no_write_and_no_start() {
    skip_without!(POSTGRES);
    let (primary, standby) = pair().await;
    let router = Router::new(&primary);
    router.connect().await;
    standby.until("SELECT to_regclass('durable_states') IS NULL", "f").await.unwrap();
    standby.sql("SELECT pg_wal_replay_pause()").await.unwrap();
    router.routes.lock().unwrap().goes_by_verb = true;
    router.send(&standby, &primary);
    let node = Node::start(router.connect().await, Settings::default()).await;
    for length in 1..=20 {
        assert_eq!(node.ask("k", &[append("x")]).await, length);
    }
    assert_eq!(router.strays(), 0);
}

#[tokio::test]
async fn a_message_that_the_standby_lacks_is_not_handed_out() {
    skip_without!(POSTGRES);
    let (mut former, promoted) = pair().await;
    let store = store::connect(&former.url()).await.unwrap();
    let group = store.open("g", 2, 0).await.unwrap();
    promoted.promote().await.unwrap();
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    let position = Position { shard: 1, due: 1, id: "m".into() };
    commit.sent.push(Message { position, key: "k".into(), failures: 0, body: "pay".into() });
    let commits = [Arc::new(commit)];
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        ended = store.commit(group, &commits) => panic!("it has not waited for the standby: {ended:?}"),
        waiting = former.until(waits, "1") => waiting.unwrap(),
    }
    former.restart().await.unwrap();
    assert_eq!(former.sql("SELECT count(*) FROM durable_messages").await.unwrap(), "1");
    let store = store::connect(&former.url()).await.unwrap();
    tokio::select! {
        found = first_due(&*store, group, 1) => panic!("it was handed out: {found:?}"),
        waiting = former.until(waits, "1") => waiting.unwrap(),
    }
}

/// A message that sends to the group would fail if the group were denied. After an error, it waits in its place.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_former_primary_does_not_deny_a_group_that_its_successor_has_created() {
    skip_without!(POSTGRES);
    let (former, promoted) = pair().await;
    let stale = store::connect(&former.url()).await.unwrap();
    stale.open("sender", 1, 0).await.unwrap();
    assert_eq!(stale.find("receiver").await.unwrap(), None);
    promoted.promote().await.unwrap();
    store::connect(&promoted.url()).await.unwrap().open("receiver", 1, 0).await.unwrap();
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        found = stale.find("receiver") => panic!("it has answered: {found:?}"),
        waiting = former.until(waits, "1") => waiting.unwrap(),
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn of_two_servers_that_accept_writes_the_promoted_one_is_used() {
    skip_without!(POSTGRES);
    let (former, promoted) = pair().await;
    store::connect(&former.url()).await.unwrap();
    promoted.promote().await.unwrap();
    for (number, hosts) in [[&former, &promoted], [&promoted, &former]].into_iter().cycle().take(6).enumerate() {
        let [first, second] = hosts.map(|server| server.host().display());
        let store = store::connect(&format!("postgres://postgres@/postgres?host={first}&host={second}")).await.unwrap();
        tokio::time::timeout(30 * S, store.open(&number.to_string(), 1, 0)).await.unwrap().unwrap();
    }
    assert_eq!(promoted.sql("SELECT count(*) FROM durable_groups").await.unwrap(), "6");
}
