//! A way to the store that passes polls, and loses large calls or answers, as with a wrong MTU, or all commits.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use cluster_durable::store::{self, Commit, Group, Head, Lookup, Store, Tables, async_trait};
use cluster_manager::Profile;
use cluster_testkit::SimStore;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::Instant;

use crate::fleet::S;
use crate::floors::Transaction;
use crate::late_answers::replica_on;
use crate::load::offer;
use crate::postgres::{SOCKET, until};
use crate::replicas::{P, Replicas};
use crate::wrapper::{Intercept, Wrapper};

/// What a packet holds of a call.
const PACKET_LEN: usize = 1_450;

/// What a commit takes beside its keys.
const COMMIT_LEN: usize = 1_000;

fn long_key(number: u32) -> String {
    format!("{number:0600}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    LargeCallsHang,
    LargeCallsBreak,
    /// The way is sound, but the store refuses the states of long keys, as a constraint might.
    RowsAreRefused,
}

/// One node's store, whose calls have the length of their keys.
#[derive(Clone)]
struct Way(SimStore<Tables>, Arc<Mutex<Option<Fault>>>);

impl Way {
    async fn pass(&self, len: usize, is_commit: bool) -> io::Result<&SimStore<Tables>> {
        let fault = self.1.lock().unwrap().filter(|_| len > PACKET_LEN);
        match fault {
            Some(Fault::LargeCallsHang) => std::future::pending().await,
            Some(Fault::LargeCallsBreak) => Err(io::ErrorKind::ConnectionReset.into()),
            Some(Fault::RowsAreRefused) if is_commit => Err(io::Error::other("a constraint is violated")),
            _ => Ok(&self.0),
        }
    }
}

#[async_trait]
impl Intercept for Way {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn before_read(&self, lookups: &[Lookup]) -> io::Result<()> {
        let len = lookups.iter().map(|lookup| if let Lookup::State(key) = lookup { key.len() } else { 0 }).sum();
        self.pass(len, false).await.map(drop)
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let len: usize = commits.iter().flat_map(|commit| commit.states.keys()).map(String::len).sum();
        self.pass(COMMIT_LEN + len, true).await?.commit(group, commits).await
    }
}

/// Three replicas, each with the switch for its fault.
fn three_replicas() -> (Replicas, [Arc<Mutex<Option<Fault>>>; 3]) {
    let mut replicas = Replicas::empty();
    replicas.spacing = S;
    let faults = [0, 1, 2].map(|node| {
        let fault = Arc::default();
        replicas.world.start(node, &[]);
        replicas.serve(node, |pool| Arc::new(Wrapper(Way(pool, Arc::clone(&fault)))));
        fault
    });
    replicas.settle();
    (replicas, faults)
}

/// Has the last replica write two of these keys a second, and returns how many writes have failed.
fn write(replicas: &mut Replicas, keys: &[String], seconds: u32) -> usize {
    let marks = replicas.handles[&2].clone();
    let write = async |number: u32| marks.ask(&keys[number as usize % keys.len()], 0, 10 * S).await;
    replicas.world.block_on(offer(2, seconds, write)).count(|_| true)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_others_serve_the_shards_of_a_replica_whose_large_calls_are_lost_until_they_pass_again() {
    for fault in [Fault::LargeCallsHang, Fault::LargeCallsBreak] {
        let (mut replicas, faults) = three_replicas();
        let keys = Vec::from_iter((0..40).map(long_key));
        let share = replicas.shards_of(0);
        *faults[0].lock().unwrap() = Some(fault);
        write(&mut replicas, &keys, 20);
        assert_eq!(write(&mut replicas, &keys, 40), 0, "{fault:?}");
        assert!(replicas.problem(0, "durable_shards_yielded").unwrap().contains("MTU"));
        assert!(replicas.serve_all(&[1, 2]));

        *faults[0].lock().unwrap() = None;
        replicas.until(3 * P, "it has its shards again", |replicas| replicas.shards_of(0) == share);
        assert_eq!(write(&mut replicas, &keys, 20), 0, "{fault:?}");
        replicas.audit();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn no_shard_moves_for_commits_that_would_fail_on_every_replica() {
    for fault in [Fault::LargeCallsHang, Fault::RowsAreRefused] {
        let (mut replicas, faults) = three_replicas();
        // Only one replica gets such commits, so the others have no failure of their own to judge by.
        let marks = replicas.handles[&2].clone();
        let name = replicas.world.name(0).clone();
        let keys = Vec::from_iter((0..40).map(long_key).filter(|key| marks.owner(key).as_ref() == Some(&name)));
        faults.iter().for_each(|switch| *switch.lock().unwrap() = Some(fault));
        let load = {
            let (marks, keys) = (marks.clone(), keys.clone());
            async move { drop(offer(2, 50, async |n| marks.ask(&keys[n as usize % keys.len()], 0, 10 * S).await).await) }
        };
        let shares = [1, 2].map(|node| replicas.shards_of(node));
        let mut seen = BTreeSet::new();
        let watch = async {
            loop {
                seen.extend(keys.iter().filter_map(|key| marks.owner(key)));
                tokio::time::sleep(S / 4).await;
            }
        };
        replicas.world.block_on(async {
            tokio::select! {
                biased;
                () = load => {}
                () = watch => {}
            }
        });
        assert_eq!((seen, [1, 2].map(|node| replicas.shards_of(node))), ([name].into(), shares), "{fault:?}");
        let is_named = replicas.problem(0, "durable_store_hindered").is_some_and(|text| text.contains("MTU"));
        assert_eq!(is_named, fault == Fault::LargeCallsHang);

        faults.iter().for_each(|switch| *switch.lock().unwrap() = None);
        replicas.settle();
        assert_eq!(write(&mut replicas, &keys, 5), 0, "{fault:?}");
    }
}

/// What the way of one replica to PostgreSQL loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    LargeRequests,
    LargeAnswers,
    Commits,
}

/// Copies bytes, and discards all from the first piece on that `is_lost`.
async fn copy_until(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    is_lost: impl Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let mut bytes = vec![0; 65_536];
    while let len @ 1.. = from.read(&mut bytes).await? {
        if is_lost(&bytes[..len]) {
            return tokio::io::copy(&mut from, &mut tokio::io::sink()).await.map(drop);
        }
        to.write_all(&bytes[..len]).await?;
    }
    Ok(())
}

/// Passes connections on to PostgreSQL. Each stalls at the first piece that the present `loss` concerns. Never returns.
async fn relay(listener: UnixListener, server: &Path, loss: &Mutex<Option<Loss>>) {
    let is_request_lost = |bytes: &[u8]| match *loss.lock().unwrap() {
        Some(Loss::LargeRequests) => bytes.len() > PACKET_LEN,
        Some(Loss::Commits) => String::from_utf8_lossy(bytes).contains("CALL durable_commit"),
        Some(Loss::LargeAnswers) | None => false,
    };
    let is_answer_lost = |bytes: &[u8]| *loss.lock().unwrap() == Some(Loss::LargeAnswers) && bytes.len() > PACKET_LEN;
    let pass_on = async |client: UnixStream| -> io::Result<()> {
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = UnixStream::connect(server.join(SOCKET)).await?.into_split();
        tokio::select! {
            biased;
            ended = copy_until(from_client, to_server, is_request_lost) => ended,
            ended = copy_until(from_server, to_client, is_answer_lost) => ended,
        }
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_ended) = connections.next() => {}
            accepted = listener.accept() => connections.push(pass_on(accepted.unwrap().0)),
        }
    }
}

/// Two replicas serve, then only the one whose way loses nothing, and then both again.
async fn shards_leave_and_return(lost: Loss, advice: &str) {
    let server = Postgres::new().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    let loss = Mutex::new(None);
    let trial = async {
        let relayed = server.url().replace(server.host().to_str().unwrap(), dir.path().to_str().unwrap());
        let (broken, _marks) = replica_on(&relayed, 0, Profile::Lan).await;
        let (_other, marks) = replica_on(&server.url(), 1, Profile::Lan).await;
        // Each state is a list of 3,000 zeros, and is used once, so that its owner has to read it.
        let states = "INSERT INTO durable_states SELECT id, convert_to(lpad(n::text, 600, '0'), 'UTF8'),
            decode('00000001' || '0000000000000001' || 'dc0bb8' || repeat('00', 3000), 'hex')
            FROM durable_groups, generate_series(0, 19999) n";
        server.sql(states).await.unwrap();
        let unused = AtomicU32::new(0);
        let servers = async || {
            let write = async |_| marks.ask(&long_key(unused.fetch_add(1, Ordering::Relaxed)), 0, 5 * S).await;
            try_join_all((0..32).map(write)).await.map(BTreeSet::from_iter).ok()
        };
        until(async || servers().await == Some([0, 1].into())).await;
        *loss.lock().unwrap() = Some(lost);
        until(async || servers().await == Some([1].into())).await;
        let problems = broken.health().await.problems();
        assert!(problems.iter().any(|problem| problem.contains(advice)), "{problems:?}");
        *loss.lock().unwrap() = None;
        until(async || servers().await == Some([0, 1].into())).await;
    };
    tokio::select! {
        biased;
        () = relay(listener, server.host(), &loss) => unreachable!(),
        () = trial => {}
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_shards_of_a_replica_whose_large_packets_are_lost_go_to_another_and_return() {
    skip_without!(POSTGRES);
    shards_leave_and_return(Loss::LargeRequests, "MTU").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_shards_of_a_replica_whose_large_answers_are_lost_go_to_another_and_return() {
    skip_without!(POSTGRES);
    shards_leave_and_return(Loss::LargeAnswers, "MTU").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_shards_of_a_replica_whose_commits_hang_go_to_another_and_return() {
    skip_without!(POSTGRES);
    shards_leave_and_return(Loss::Commits, "its commits").await;
}

/// Writes to a key whose commit a lock holds up, for as long as a server would need to yield twice.
async fn no_server_yields_for(lock: &str) {
    let server = Postgres::new().await.unwrap();
    let (first, marks) = replica_on(&server.url(), 0, Profile::Lan).await;
    let (second, _marks) = replica_on(&server.url(), 1, Profile::Lan).await;
    let write = async |number| marks.ask(&long_key(number), 0, S).await;
    let do_both_serve =
        async || try_join_all((0..32).map(write)).await.map(BTreeSet::from_iter).ok() == Some([0, 1].into());
    until(do_both_serve).await;

    let holder = Transaction::begin(&server, lock).await;
    let end = Instant::now() + 4 * P;
    while Instant::now() < end {
        assert!(write(0).await.is_err(), "{lock}");
        for node in [&first, &second] {
            let problems = node.health().await.diagnose();
            assert!(problems.iter().all(|it| it.kind.as_str() != "durable_shards_yielded"), "{lock}: {problems:?}");
        }
    }
    holder.commit().await;
    until(do_both_serve).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_no_server_yields_for_a_locked_table_or_row() {
    skip_without!(POSTGRES);
    // Only one server has the key, so the other learns of a table's lock from its probe alone.
    tokio::join!(
        no_server_yields_for("LOCK durable_states"),
        no_server_yields_for("LOCK durable_states IN SHARE MODE"),
        no_server_yields_for("SELECT FROM durable_states ORDER BY key LIMIT 1 FOR UPDATE"),
    );
}

async fn store_with_group(server: &Postgres) -> (Arc<dyn Store>, Group) {
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    (store, group)
}

/// The probe of 0.9.0 does the same. A node would yield to such a node if a lock failed only its own probe.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_a_lock_fails_the_probe_only_if_it_fails_reads() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let (store, group) = store_with_group(&server).await;
    for (lock, are_reads_allowed) in [
        ("LOCK durable_states IN SHARE MODE", true),
        ("LOCK durable_receipts IN EXCLUSIVE MODE", true),
        ("LOCK durable_states", false),
    ] {
        let holder = Transaction::begin(&server, lock).await;
        assert_eq!(store.probe_reads_and_commits(group).await.is_ok(), are_reads_allowed, "{lock}");
        holder.commit().await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_groups_of_a_store_share_one_probe_and_its_outcome() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    server.options.extend(["--log_lock_waits=on", "--deadlock_timeout=10ms"].map(String::from));
    server.restart().await.unwrap();
    let (store, group) = store_with_group(&server).await;
    // Under the second lock, both the read and the commit wait.
    for (lock, waits, passes) in [("LOCK durable_states IN SHARE MODE", 1, true), ("LOCK durable_states", 2, false)] {
        let count = || std::fs::read_to_string(server.host().join("log")).unwrap().matches("still waiting for").count();
        let (before, holder) = (count(), Transaction::begin(&server, lock).await);
        let outcomes = join_all((0..6).map(async |_| store.probe_reads_and_commits(group).await.is_ok())).await;
        assert_eq!((count() - before, outcomes), (waits, vec![passes; 6]), "{lock}");
        holder.commit().await;
    }
    store.probe_reads_and_commits(group).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_a_probe_whose_commit_is_refused_before_its_read_ends_closes_no_connection() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let (store, group) = store_with_group(&server).await;
    let refusal = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON durable_states EXECUTE FUNCTION refuse()";
    server.sql(refusal).await.unwrap();
    let session = server.sql("SELECT min(pid) FROM pg_stat_activity WHERE query ~ '^CALL'").await.unwrap();
    let _holder = Transaction::begin(&server, "LOCK durable_receipts").await;
    store.probe_reads_and_commits(group).await.unwrap_err();
    server.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "0").await.unwrap();
    assert_eq!(server.sql(&format!("SELECT state FROM pg_stat_activity WHERE pid = {session}")).await.unwrap(), "idle");
}
