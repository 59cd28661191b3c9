//! A sharded cache that fills itself: each value is computed once, by the member that keeps it.
//!
//! Each member decides from its own view of the cluster which one keeps a key. When a member joins or leaves, values
//! move to their new owners; values lost with a member are computed again. Two members may keep a key at once, so
//! state that cannot be computed again belongs in `cluster-shards`: see `examples/counter`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Context, NodeId, TypedRequest};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::Failure;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the owner of a key for its value.
#[derive(Debug, Serialize, Deserialize)]
struct Get(String);

impl TypedRequest for Get {
    const CHANNEL: Channel = Channel(1);
    type Reply = String;
}

/// Hands values over to their new owner.
#[derive(Debug, Serialize, Deserialize)]
struct Keep(BTreeMap<String, String>);

impl TypedRequest for Keep {
    const CHANNEL: Channel = Channel(2);
    type Reply = ();
}

/// Computes the value of a key.
pub type Make = Arc<dyn Fn(&str) -> String + Send + Sync>;

#[derive(Clone)]
struct Shard {
    make: Make,
    /// Locked only to read or insert.
    values: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Shard {
    fn values(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the value only if the key belongs here: the caller may not know yet that a member has joined or left.
    fn get(&self, context: &Context, key: String) -> String {
        if !keeps(context, &key) {
            return (self.make)(&key);
        }
        self.values().entry(key).or_insert_with_key(|key| (self.make)(key)).clone()
    }
}

/// Whether a key belongs to the member that handles this request.
fn keeps(context: &Context, key: &str) -> bool {
    Cluster::of(context).is_some_and(|cluster| cluster.placement(|_| 1).owner(key) == Some(cluster.node()))
}

/// One member's part of the cache, with access to all others. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    cluster: Cluster,
    shard: Shard,
    _moving: Arc<AbortOnDropHandle<()>>,
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").field("node", self.cluster.node()).field("kept", &self.kept().len()).finish()
    }
}

impl Cache {
    /// Joins the cache. `make` computes values.
    ///
    /// # Errors
    /// The node already has handlers on these channels.
    pub fn start(cluster: Cluster, make: Make) -> Result<Self, Failure> {
        let shard = Shard { make, values: Arc::default() };
        let (gets, taken) = (shard.clone(), shard.clone());
        cluster.router().answer(move |from, Get(key)| std::future::ready(Ok(gets.get(&from, key))))?;
        cluster.router().answer(move |from, Keep(values)| {
            taken.values().extend(values.into_iter().filter(|(key, _)| keeps(&from, key)));
            std::future::ready(Ok(()))
        })?;
        let moving = Handle::current().spawn(move_along(cluster.clone(), shard.clone()));
        Ok(Self { cluster, shard, _moving: Arc::new(AbortOnDropHandle::new(moving)) })
    }

    /// The value of a key, from its owner; computed here if the owner cannot be reached.
    pub async fn get(&self, key: &str) -> String {
        let placement = self.cluster.placement(|_| 1);
        let Some(owner) = placement.owner(key) else { return (self.shard.make)(key) };
        match self.cluster.ask(owner, &Get(key.to_owned()), TIMEOUT).await {
            Ok(value) => value,
            Err(_unreachable) => (self.shard.make)(key),
        }
    }

    /// The keys stored at this member.
    #[must_use]
    pub fn kept(&self) -> Vec<String> {
        self.shard.values().keys().cloned().collect()
    }
}

/// Hands values over to their new owners whenever a member joins or leaves. Tries again if an owner could not take
/// them, because a new member may not serve yet.
async fn move_along(cluster: Cluster, shard: Shard) {
    let mut changes = cluster.watch();
    let mut next_look = Duration::MAX;
    while !matches!(tokio::time::timeout(next_look, changes.next()).await, Ok(None)) {
        next_look = Duration::MAX;
        let placement = cluster.placement(|_| 1);
        let mut leaving: BTreeMap<NodeId, BTreeMap<String, String>> = BTreeMap::new();
        for (key, value) in &*shard.values() {
            if let Some(owner) = placement.owner(key).filter(|owner| *owner != cluster.node()) {
                leaving.entry(owner.clone()).or_default().insert(key.clone(), value.clone());
            }
        }
        for (owner, values) in leaving {
            let keys: Vec<String> = values.keys().cloned().collect();
            match cluster.ask(&owner, &Keep(values), TIMEOUT).await {
                Ok(()) => keys.iter().for_each(|key| drop(shard.values().remove(key))),
                Err(_not_now) => next_look = TIMEOUT,
            }
        }
    }
}
