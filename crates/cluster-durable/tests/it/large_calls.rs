//! A way to the store that loses large calls and passes small ones, as one with a wrong MTU does.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use cluster_durable::store::{
    Bytes, Commit, Group, Head, Heartbeat, Lookup, Message, Position, Ruling, Store, Tables, async_trait,
};
use cluster_manager::Profile;
use cluster_testkit::SimStore;
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

use crate::fleet::S;
use crate::late_answers::replica_on;
use crate::load::offer;
use crate::postgres::{SOCKET, until};
use crate::replicas::{P, Replicas};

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
impl Store for Way {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.0.open(name, shards, origin).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.0.fence(group, shard, token).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        let len = lookups.iter().map(|lookup| if let Lookup::State(key) = lookup { key.len() } else { 0 }).sum();
        Store::read(self.pass(len, false).await?, group, lookups).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let len: usize = commits.iter().flat_map(|commit| commit.states.keys()).map(String::len).sum();
        self.pass(COMMIT_LEN + len, true).await?.commit(group, commits).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        self.0.due(group, after, now, limit).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        self.0.expire(group, shards, limit).await
    }

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        self.0.arbitrate(heartbeat).await
    }
}

/// Three replicas, each with the switch for its fault.
fn three_replicas() -> (Replicas, [Arc<Mutex<Option<Fault>>>; 3]) {
    let mut replicas = Replicas::empty(None);
    replicas.spacing = S;
    let faults = [0, 1, 2].map(|node| {
        let fault = Arc::default();
        replicas.world.start(node, &[]);
        replicas.serve(node, |pool| Arc::new(Way(pool, Arc::clone(&fault))));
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

/// Passes connections on to PostgreSQL. While `is_narrow` is set, each stalls at its first large request. Never returns.
async fn relay(listener: UnixListener, server: &Path, is_narrow: &AtomicBool) {
    let pass_on = async |client: UnixStream| -> io::Result<()> {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = UnixStream::connect(server.join(SOCKET)).await?.into_split();
        let requests = async {
            let mut bytes = vec![0; 65_536];
            while let len @ 1.. = from_client.read(&mut bytes).await? {
                if len > PACKET_LEN && is_narrow.load(Ordering::Relaxed) {
                    return tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await.map(drop);
                }
                to_server.write_all(&bytes[..len]).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            ended = requests => ended,
            ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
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

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_shards_of_a_replica_whose_large_packets_are_lost_go_to_another_and_return() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    let is_narrow = AtomicBool::new(false);
    let trial = async {
        let relayed = server.url().replace(server.host().to_str().unwrap(), dir.path().to_str().unwrap());
        let (narrow, _marks) = replica_on(&relayed, 0, Profile::Lan).await;
        let (_other, marks) = replica_on(&server.url(), 1, Profile::Lan).await;
        let servers = async || {
            let write = async |number| marks.ask(&long_key(number), 0, 5 * S).await;
            try_join_all((0..32).map(write)).await.map(BTreeSet::from_iter).ok()
        };
        until(async || servers().await == Some([0, 1].into())).await;
        is_narrow.store(true, Ordering::Relaxed);
        until(async || servers().await == Some([1].into())).await;
        assert!(narrow.health().await.problems().iter().any(|problem| problem.contains("MTU")));
        is_narrow.store(false, Ordering::Relaxed);
        until(async || servers().await == Some([0, 1].into())).await;
    };
    tokio::select! {
        biased;
        () = relay(listener, server.host(), &is_narrow) => unreachable!(),
        () = trial => {}
    }
}
