//! Counters in shards. Each addition is written to a store before it is acknowledged, so a crash loses none. Reads are
//! answered from memory, which is right because a shard has only one owner.

#[cfg(unix)]
pub mod sql;
pub mod store;

use cluster_manager::{Channel, HandlerError, TypedRequest};
use cluster_shards::{Service, Shard};
use serde::{Deserialize, Serialize};

use store::{Counts, Store};

/// Adds to a counter, and returns its new value. Adding 0 reads it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Add {
    /// The counter.
    pub key: String,
    /// What is added.
    pub amount: u64,
}

impl TypedRequest for Add {
    const CHANNEL: Channel = Channel(100);
    type Reply = u64;
}

/// The service, on a store that all members share.
#[derive(Debug)]
pub struct Counters<S>(pub S);

impl<S: Store> Service for Counters<S> {
    type Request = Add;
    type State = Counts;

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<Counts, HandlerError> {
        // First, so that no write of a former owner can arrive after the read.
        self.0.fence(shard.index(), shard.token()).await?;
        match passed.and_then(|bytes| postcard::from_bytes(&bytes).ok()) {
            Some(counts) => Ok(counts),
            None => Ok(self.0.read(shard.index()).await?),
        }
    }

    async fn handle(&self, shard: &Shard, counts: &mut Counts, add: Add) -> Result<u64, HandlerError> {
        let old = counts.get(&add.key).copied().unwrap_or(0);
        let new = old.checked_add(add.amount).ok_or_else(|| HandlerError::rejected("the counter would overflow"))?;
        if new != old {
            // A write that fails may have happened. The `?` says so, and the shard is loaded anew.
            self.0.write(shard.index(), shard.token(), &add.key, new).await?;
            counts.insert(add.key, new);
        }
        Ok(new)
    }

    async fn save(&self, _: &Shard, counts: Counts) -> Result<Option<Vec<u8>>, HandlerError> {
        Ok(postcard::to_vec(&counts).ok())
    }
}
