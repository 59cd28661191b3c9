//! The registry of the shards that this node has loaded, by their indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_manager::types::internal::sync::Mutex;

use super::freshness::KnownHead;
use super::loaded::{LoadedShard, Term};

#[derive(Default)]
pub(crate) struct LoadedShards {
    loaded: Mutex<BTreeMap<u32, Arc<LoadedShard>>>,
    /// The last commit of each shard that was removed. If the next load finds an earlier one, the store has lost data.
    last_heads: Mutex<BTreeMap<u32, KnownHead>>,
}

impl LoadedShards {
    pub(crate) fn insert(&self, shard: Arc<LoadedShard>) {
        self.loaded.lock().insert(shard.index(), shard);
    }

    pub(crate) fn remove(&self, shard: &LoadedShard) {
        self.loaded.lock().remove(&shard.index());
        self.last_heads.lock().insert(shard.index(), shard.known());
    }

    pub(crate) fn take_last_head(&self, index: u32) -> Option<KnownHead> {
        self.last_heads.lock().remove(&index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.loaded.lock().is_empty()
    }

    pub(crate) fn has(&self, index: u32) -> bool {
        self.loaded.lock().contains_key(&index)
    }

    /// Returns `None` if the shard is gone, or has been loaded again under another fencing token.
    pub(crate) fn get(&self, term: Term) -> Option<Arc<LoadedShard>> {
        self.loaded.lock().get(&term.shard).filter(|shard| shard.term() == term).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<LoadedShard>> {
        self.loaded.lock().values().cloned().collect()
    }
}
