//! Stores that wrap the simulated one, and change some of its calls.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_durable::store::{
    Commit, Found, Group, Head, Heartbeat, Lookup, Now, Page, Polled, Position, Proven, Ruling, Scans, Selected,
    Selection, Store, async_trait,
};

/// The calls of a [`Store`] that some test changes. Each goes to the inner store by default.
#[async_trait]
pub(crate) trait Intercept: Send + Sync + 'static {
    fn inner(&self) -> &dyn Store;

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.inner().fence(group, shard, token).await
    }

    /// Runs before each read of states and receipts.
    async fn before_read(&self, _lookups: &[Lookup]) -> io::Result<()> {
        Ok(())
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.inner().commit(group, commits).await
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        self.inner().due(group, scans).await
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        self.inner().poll(after, now).await
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        self.inner().messages(group, selection).await
    }

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        self.inner().arbitrate(heartbeat).await
    }
}

pub(crate) struct Wrapper<I>(pub(crate) I);

#[async_trait]
impl<I: Intercept> Store for Wrapper<I> {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.0.inner().open(name, shards, origin).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.0.fence(group, shard, token).await
    }

    async fn read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        self.0.before_read(lookups).await?;
        self.0.inner().read(group, shards, lookups, len_max).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.0.commit(group, commits).await
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        self.0.due(group, scans).await
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        self.0.poll(after, now).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        self.0.inner().expire(group, shards, limit).await
    }

    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>> {
        self.0.inner().find(name).await
    }

    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>> {
        self.0.inner().list(group, shard, from, limit).await
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        self.0.messages(group, selection).await
    }

    async fn expects_group(&self, name: &str) -> io::Result<bool> {
        self.0.inner().expects_group(name).await
    }

    async fn has_withdrawn_group(&self, group: Group) -> io::Result<bool> {
        self.0.inner().has_withdrawn_group(group).await
    }

    /// The simulated store's probe is a read of 16 KiB, which must fail as such a read does.
    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()> {
        self.0.before_read(&[Lookup::State("k".repeat(16 * 1024))]).await?;
        self.0.inner().probe_reads_and_commits(group).await
    }

    fn reconnect(&self) {
        self.0.inner().reconnect();
    }

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        self.0.arbitrate(heartbeat).await
    }
}

/// How much of what a store may leave out its nodes get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Abilities {
    All,
    Least,
}

impl Abilities {
    pub(crate) const BOTH: [Self; 2] = [Self::All, Self::Least];

    pub(crate) fn of(self, store: impl Store) -> Arc<dyn Store> {
        if self == Self::All { Arc::new(store) } else { Arc::new(Wrapper(Least(store))) }
    }
}

/// It cannot find messages by their key, like PostgreSQL without its index. It also has no floors, and tells no time.
struct Least<S>(S);

#[async_trait]
impl<S: Store> Intercept for Least<S> {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let mut scans = scans.clone();
        scans.skipped.clear();
        for scan in &mut scans.scans {
            scan.key = None;
            scan.earlier_from = None;
            scan.renews_floor = false;
        }
        let mut pages = self.0.due(group, &scans).await?;
        for page in &mut pages.rows {
            page.is_by_key = false;
        }
        Ok(pages)
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let mut polled = self.0.poll(after, now).await?;
        polled.clock = None;
        Ok(polled)
    }
}

/// The store of a release that cannot load a shard.
pub(crate) struct RefusesFences<S>(pub(crate) S);

#[async_trait]
impl<S: Store> Intercept for RefusesFences<S> {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn fence(&self, _: Group, _: u32, _: u64) -> io::Result<Head> {
        Err(io::Error::other("permission denied"))
    }
}

/// A store whose reads of states and messages hang while the flag is set. Its other calls go on, as beside a locked table.
pub(crate) struct Locked<S>(pub(crate) S, pub(crate) Arc<AtomicBool>);

impl<S: Sync> Locked<S> {
    async fn unlocked(&self) -> &S {
        if self.1.load(Ordering::Relaxed) { std::future::pending().await } else { &self.0 }
    }
}

#[async_trait]
impl<S: Store> Intercept for Locked<S> {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn before_read(&self, _: &[Lookup]) -> io::Result<()> {
        self.unlocked().await;
        Ok(())
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        self.unlocked().await.due(group, scans).await
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        // A poll of no shard only asks for the time.
        let store = if after.is_empty() { &self.0 } else { self.unlocked().await };
        store.poll(after, now).await
    }
}
