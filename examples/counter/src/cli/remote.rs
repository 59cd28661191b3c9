//! Stands in for your database: it lives in the memory of `counter database`, or of the demonstration.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use cluster_manager::{Channel, ChannelTaken, Cluster, Context, NodeId, TypedRequest, WeakCluster};
use counter::store::{Counts, Database, Store};
use serde::{Deserialize, Serialize};

/// The member that has the database.
pub(super) const HOST: &str = "database";

#[derive(Debug, Serialize, Deserialize)]
enum Query {
    Fence { shard: u32, token: u64 },
    Read { shard: u32 },
    Write { shard: u32, token: u64, key: String, value: u64 },
}

impl TypedRequest for Query {
    const CHANNEL: Channel = Channel(2);
    type Reply = Counts;
}

pub(super) fn host(cluster: &Cluster) -> Result<(), ChannelTaken> {
    let database = Mutex::new(Database::default());
    cluster.router().answer(move |_: Context, query: Query| {
        let mut database = database.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = match query {
            Query::Fence { shard, token } => database.fence(shard, token).map(|()| Counts::new()),
            Query::Read { shard } => Ok(database.read(shard)),
            Query::Write { shard, token, key, value } => {
                database.write(shard, token, &key, value).map(|_| Counts::new())
            }
        };
        std::future::ready(rows.map_err(Into::into))
    })?;
    Ok(())
}

pub(super) struct Remote {
    cluster: WeakCluster,
    host: NodeId,
}

impl Remote {
    pub(super) fn new(cluster: &Cluster) -> io::Result<Self> {
        Ok(Self { cluster: cluster.downgrade(), host: HOST.parse().map_err(io::Error::other)? })
    }

    async fn query(&self, query: Query) -> io::Result<Counts> {
        let cluster = self.cluster.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        cluster.ask(&self.host, &query, Duration::from_secs(10)).await.map_err(io::Error::other)
    }
}

impl Store for Remote {
    async fn fence(&self, shard: u32, token: u64) -> io::Result<()> {
        self.query(Query::Fence { shard, token }).await.map(drop)
    }

    async fn read(&self, shard: u32) -> io::Result<Counts> {
        self.query(Query::Read { shard }).await
    }

    async fn write(&self, shard: u32, token: u64, key: &str, value: u64) -> io::Result<()> {
        self.query(Query::Write { shard, token, key: key.to_owned(), value }).await.map(drop)
    }
}
