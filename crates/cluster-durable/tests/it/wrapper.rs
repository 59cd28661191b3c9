//! Stores that lack something: the methods that came after 0.5.0, or a right.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_durable::store::{
    Bytes, Commit, Group, Head, Heartbeat, Lookup, Message, Position, Ruling, Store, async_trait,
};

/// Which methods of a store its nodes get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Methods {
    All,
    Required,
}

impl Methods {
    pub(crate) const BOTH: [Self; 2] = [Self::All, Self::Required];

    pub(crate) fn of(self, store: impl Store) -> Arc<dyn Store> {
        if self == Self::All { Arc::new(store) } else { Arc::new(Wrapper(store)) }
    }
}

struct Wrapper<S>(S);

#[async_trait]
impl<S: Store> Store for Wrapper<S> {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.0.open(name, shards, origin).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.0.fence(group, shard, token).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        self.0.read(group, lookups).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.0.commit(group, commits).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        self.0.due(group, after, now, limit).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        self.0.expire(group, shards, limit).await
    }
}

/// The store of a release that cannot load a shard.
pub(crate) struct RefusesFences<S>(pub(crate) S);

#[async_trait]
impl<S: Store> Store for RefusesFences<S> {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.0.open(name, shards, origin).await
    }

    async fn fence(&self, _: Group, _: u32, _: u64) -> io::Result<Head> {
        Err(io::Error::other("permission denied"))
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        self.0.read(group, lookups).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.0.commit(group, commits).await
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

/// A store whose reads of states and messages hang while the flag is set. Its other calls go on, as beside a locked table.
pub(crate) struct Locked<S>(pub(crate) S, pub(crate) Arc<AtomicBool>);

impl<S: Sync> Locked<S> {
    async fn unlocked(&self) -> &S {
        if self.1.load(Ordering::Relaxed) { std::future::pending().await } else { &self.0 }
    }
}

#[async_trait]
impl<S: Store> Store for Locked<S> {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.0.open(name, shards, origin).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.0.fence(group, shard, token).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        self.unlocked().await.read(group, lookups).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.0.commit(group, commits).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        self.unlocked().await.due(group, after, now, limit).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        self.0.expire(group, shards, limit).await
    }
}
