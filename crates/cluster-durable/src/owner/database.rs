//! One group's use of a store. Every call ends, and every failure is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Cluster;
use cluster_manager::pool::in_words;
use futures_util::FutureExt as _;
use tokio::time::timeout;

use super::monitor::{Monitor, Trouble};
use super::origin::Origin;
use super::proof::{Freshness, Known};
use crate::planted::Bug;
use crate::store::{Commit, Group, Head, Lookup, Message, Position, Proven, Store};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Database {
    store: Arc<dyn Store>,
    group: Group,
    origin: Origin,
    bug: Option<Bug>,
    pub(super) monitor: Arc<Monitor>,
}

pub(super) async fn bounded<T>(call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silence = |_elapsed| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no answer within {TIMEOUT:?}: see its load, its locks and any standby"),
        )
    };
    // A panic in a user's store must not end the loop that calls it.
    let ended = timeout(TIMEOUT, AssertUnwindSafe(call).catch_unwind()).await.map_err(silence)?;
    ended.unwrap_or_else(|_panic| Err(io::Error::other("it panicked")))
}

fn check_count<T>(rows: &[T], count: usize) -> io::Result<()> {
    if rows.len() == count { Ok(()) } else { Err(io::Error::other(format!("{} answers for {count}", rows.len()))) }
}

/// The heads by their shards. There are none if the store gives no proof.
fn heads_of<T>(answer: &Proven<T>, shards: &[u32]) -> io::Result<BTreeMap<u32, Head>> {
    let Some(heads) = &answer.heads else { return Ok(BTreeMap::new()) };
    check_count(heads, shards.len())?;
    Ok(shards.iter().copied().zip(heads.iter().copied()).collect())
}

impl Database {
    pub(super) fn new(cluster: &Cluster, store: Arc<dyn Store>, name: &str, group: Group, bug: Option<Bug>) -> Self {
        let origin =
            Origin::announce(cluster.shard_host(name).expect("the shards have checked the name"), group.origin);
        Self { store, group, origin, bug, monitor: Arc::new(Monitor::new(cluster, name)) }
    }

    async fn call<T>(&self, what: &str, call: impl Future<Output = io::Result<T>>) -> Result<T, String> {
        bounded(call).await.map_err(|error| {
            let problem = format!("the store cannot {what}: {}", in_words(&error));
            self.monitor.report(Trouble::StoreFails, &problem);
            problem
        })
    }

    pub(super) fn report_lost_commits(&self) {
        let problem = "the store has lost commits that it had acknowledged, as after a restore or a fail-over to a lagging \
                       replica: check your data against the callers' records";
        self.monitor.report(Trouble::StoreWentBack, problem);
    }

    /// Returns the head from which this term goes on.
    pub(super) async fn fence(&self, shard: u32, token: u64) -> Result<Head, String> {
        if i64::try_from(token).is_err() {
            return Err(format!("the token {token} is too large for a store: the voters were given too high a floor"));
        }
        // The wrong database may be that of another cluster, whose owners the fence would stop.
        self.origin.check()?;
        let found = self.call("record the new owner", self.store.fence(self.group, shard, token)).await?;
        if found.token >= token {
            return Err(format!(
                "the store is ahead of the voters; once no other cluster uses it, run `cluster recover` with \
                 `--token-floor {}`",
                found.token
            ));
        }
        self.origin.claim()?;
        Ok(Head { token, ..found })
    }

    /// Whether each is answered by a server that has all that its owner knows.
    fn are_current(&self, known: &[Known], heads: &BTreeMap<u32, Head>, unless: Bug) -> Vec<bool> {
        let head = |known: &Known| heads.get(&known.shard).copied().filter(|_| !unless.is(self.bug));
        let all =
            Vec::from_iter(known.iter().map(|known| head(known).map_or(Freshness::Current, |head| known.judge(head))));
        if all.contains(&Freshness::Stale) {
            let problem = "a read was answered by a server that lacks acknowledged commits, and is repeated: look for a former \
                           primary that still runs, unless you have restored a backup";
            self.monitor.report(Trouble::StoreStale, problem);
            self.store.reconnect();
        }
        all.into_iter().map(|freshness| freshness == Freshness::Current).collect()
    }

    /// Takes what is known of each look-up's shard. An answer that is out of date is `None`.
    pub(super) async fn read(&self, known: &[Known], lookups: &[Lookup]) -> Result<Vec<Option<Option<Bytes>>>, String> {
        let shards = Vec::from_iter(BTreeSet::from_iter(known.iter().map(|known| known.shard)));
        let read = async {
            let answer = self.store.read_proven(self.group, &shards, lookups).await?;
            check_count(&answer.rows, lookups.len())?;
            Ok((heads_of(&answer, &shards)?, answer.rows))
        };
        let (heads, rows) = self.call("read", read).await?;
        let are_current = self.are_current(known, &heads, Bug::TrustsStaleStates);
        Ok(rows.into_iter().zip(are_current).map(|(row, is_current)| is_current.then_some(row)).collect())
    }

    pub(super) async fn commit(&self, commits: &[Arc<Commit>]) -> Result<Vec<Head>, String> {
        let commit = async {
            let heads = self.store.commit(self.group, commits).await?;
            check_count(&heads, commits.len()).map(|()| heads)
        };
        self.call("commit", commit).await
    }

    /// Takes what is known of each position's shard, and leaves out the shards whose answer is out of date.
    pub(super) async fn due(
        &self,
        known: &[Known],
        after: &[Position],
        now: u64,
        limit: u32,
    ) -> Result<Vec<Message>, String> {
        let read = async {
            let answer = self.store.due_proven(self.group, after, now, limit).await?;
            Ok((heads_of(&answer, &Vec::from_iter(after.iter().map(|at| at.shard)))?, answer.rows))
        };
        let (heads, mut messages) = self.call("read messages", read).await?;
        let judged = known.iter().zip(self.are_current(known, &heads, Bug::TrustsStaleMessages));
        let current = BTreeSet::from_iter(judged.filter_map(|(known, is_current)| is_current.then_some(known.shard)));
        messages.retain(|message| current.contains(&message.position.shard));
        Ok(messages)
    }

    pub(super) async fn expire(&self, shards: &[u32], limit: u32) -> Result<u32, String> {
        self.call("delete old ids", self.store.expire(self.group, shards, limit)).await
    }
}
