//! One group's use of a store. Every call ends, and every failure is reported.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Cluster;
use cluster_manager::pool::in_words;
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::monitor::{Monitor, Trouble};
use super::origin::Origin;
use crate::error::DurableError;
use crate::store::{Commit, Group, Head, Lookup, Message, Position, Store};

const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Database {
    store: Arc<dyn Store>,
    group: Group,
    origin: Origin,
    pub(super) monitor: Arc<Monitor>,
}

async fn bounded<T>(call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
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

async fn exactly<T>(count: usize, call: impl Future<Output = io::Result<Vec<T>>>) -> io::Result<Vec<T>> {
    let rows = call.await?;
    if rows.len() == count { Ok(rows) } else { Err(io::Error::other(format!("{} answers for {count}", rows.len()))) }
}

impl Database {
    pub(crate) async fn open(
        cluster: &Cluster,
        store: Arc<dyn Store>,
        name: &str,
        shards: u32,
    ) -> Result<Self, DurableError> {
        let give_up = Instant::now() + TIMEOUT;
        let group = loop {
            match bounded(store.open(name, shards, cluster.life().get())).await {
                Ok(group) => break group,
                Err(error) if Instant::now() >= give_up => return Err(DurableError::Store(error)),
                Err(_) => sleep(TIMEOUT / 50).await,
            }
        };
        if group.shards != shards {
            return Err(DurableError::Store(io::Error::other(format!(
                "it has the group {name:?} with {0} shards, not {shards}, and that cannot change: give {0}",
                group.shards
            ))));
        }
        let origin =
            Origin::announce(cluster.shard_host(name).expect("the shards have checked the name"), group.origin);
        Ok(Self { store, group, origin, monitor: Arc::new(Monitor::new(cluster, name)) })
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
                "the store is ahead of the voters; unless another cluster uses it, run `cluster recover` with \
                 `--token-floor {}`",
                found.token
            ));
        }
        self.origin.claim()?;
        Ok(Head { token, ..found })
    }

    pub(super) async fn read(&self, lookups: &[Lookup]) -> Result<Vec<Option<Bytes>>, String> {
        self.call("read", exactly(lookups.len(), self.store.read(self.group, lookups))).await
    }

    pub(super) async fn commit(&self, commits: &[Arc<Commit>]) -> Result<Vec<Head>, String> {
        self.call("commit", exactly(commits.len(), self.store.commit(self.group, commits))).await
    }

    pub(super) async fn due(&self, after: &[Position], now: u64, limit: u32) -> Result<Vec<Message>, String> {
        self.call("read messages", self.store.due(self.group, after, now, limit)).await
    }

    pub(super) async fn expire(&self, shards: &[u32], limit: u32) -> Result<u32, String> {
        self.call("delete old ids", self.store.expire(self.group, shards, limit)).await
    }
}
