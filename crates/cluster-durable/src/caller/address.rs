//! The groups that each node of this process has a handle of. A message names its receiver's group only by its entity type.

use std::any::TypeId;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use cluster_manager::shards::ShardHost;
use cluster_manager::{Cluster, NodeId};
use cluster_shards::{ShardError, Shards};
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::entity::Entity;
use crate::entity::turn::EntityType;
use crate::sync::lock;
use crate::wire::extension::Extension;
use crate::wire::{Answer, Call};

static ALL: Mutex<Vec<Entry>> = Mutex::new(Vec::new());

struct Entry {
    node: CancellationToken,
    entity: TypeId,
    address: Weak<Address>,
}

/// A group as its senders see it.
pub(crate) struct Address {
    pub(crate) name: Arc<str>,
    pub(crate) count: u32,
    pub(crate) owners: Box<dyn Owners>,
    pub(crate) host: ShardHost,
    /// It stands for the node, because the nodes of two simulated worlds can have the same name and life.
    node: CancellationToken,
}

/// A group's shards, without their entity type.
pub(crate) trait Owners: Send + Sync {
    fn shard_of(&self, key: &str) -> u32;

    fn owner(&self, key: &str) -> Option<NodeId>;

    fn ask(&self, shard: u32, extension: Extension, timeout: Duration) -> BoxFuture<'_, Result<Answer, ShardError>>;
}

impl<E: Entity> Owners for Shards<Call<E>> {
    fn shard_of(&self, key: &str) -> u32 {
        self.shard_of(key)
    }

    fn owner(&self, key: &str) -> Option<NodeId> {
        self.owner(key)
    }

    fn ask(&self, shard: u32, extension: Extension, timeout: Duration) -> BoxFuture<'_, Result<Answer, ShardError>> {
        Box::pin(self.ask_shard(shard, extension.into_call(0), timeout))
    }
}

impl Address {
    /// The node's other groups find it for as long as it lives.
    pub(crate) fn register<E: Entity>(cluster: &Cluster, name: &str, count: u32, shards: Shards<Call<E>>) -> Arc<Self> {
        let host = cluster.shard_host(name).expect("the shards have checked the name");
        let address =
            Arc::new(Self { name: name.into(), count, owners: Box::new(shards), host, node: cluster.stopping() });
        let mut all = lock(&ALL);
        all.retain(|entry| entry.address.strong_count() > 0);
        all.push(Entry { node: cluster.stopping(), entity: TypeId::of::<E>(), address: Arc::downgrade(&address) });
        address
    }

    /// The same node's group of an entity type.
    pub(crate) fn neighbour(&self, entity: EntityType) -> Result<Arc<Self>, String> {
        let is_wanted = |entry: &&Entry| entry.node == self.node && entry.entity == entity.id;
        let found = Vec::from_iter(lock(&ALL).iter().filter(is_wanted).filter_map(|entry| entry.address.upgrade()));
        let Some(first) = found.first() else {
            return Err(format!(
                "a message is for a group that this node does not know: make a `Durable<{}>` before you serve {:?}, and keep it",
                entity.name, self.name
            ));
        };
        match found.iter().find(|other| other.name != first.name) {
            Some(other) => Err(format!(
                "a message could be for the group {:?} or {:?}, which both have the type {}: give each a type of its own",
                first.name, other.name, entity.name
            )),
            None => Ok(Arc::clone(first)),
        }
    }
}
