//! How a group is reached, and a node's directory of the groups that it has a handle of.
//!
//! A handler names the receiver of a message only by its entity type, so the directory leads from a type to its group.
//!
//! A *group* is a named set of keys of one entity type, divided into shards. A *handle* is the user's `Durable`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Cluster;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::shards::ShardHost;
use cluster_manager::types::internal::sync::Mutex;
use cluster_shards::internal::ShardsInternals;
use cluster_shards::{ShardError, Shards};

use super::affinity::Affinity;
use crate::entity::EntityType;
use crate::wire::extension::Extension;
use crate::wire::{Call, Refusal};

/// A group as its senders see it.
pub(crate) struct Address {
    pub(crate) name: Arc<str>,
    /// The number of shards.
    pub(crate) count: u32,
    pub(crate) entity: EntityType,
    /// Routes a call to the owner of its shard.
    pub(crate) shards: Shards<Call>,
    /// What the node knows of the group's members, and the node's wall clock.
    pub(crate) host: ShardHost,
}

impl Address {
    /// Asks a shard's owner once, and gives it no time to wait for a key. The outer error says that no answer came.
    pub(crate) async fn ask(
        &self,
        shard: u32,
        extension: Extension,
        timeout: Duration,
    ) -> Result<Result<Bytes, Refusal>, ShardError> {
        Ok(self.shards.ask_shard(shard, extension.into_call(0), timeout).await?.outcome)
    }
}

/// Lists each group for as long as the node serves it or has a handle of it.
#[derive(Default)]
pub(crate) struct Directory(Mutex<Vec<Weak<Address>>>);

impl Directory {
    /// The handles of one group share their routing, so that each calls only the servers of this node's database.
    pub(crate) fn add(
        &self,
        cluster: &Cluster,
        name: &str,
        count: u32,
        entity: EntityType,
    ) -> Result<Arc<Address>, ShardError> {
        let mut all = self.0.lock();
        all.retain(|address| address.strong_count() > 0);
        let is_same = |it: &Arc<Address>| (&*it.name, it.count, it.entity.channel) == (name, count, entity.channel);
        let shards = if let Some(other) = all.iter().filter_map(Weak::upgrade).find(is_same) {
            other.shards.clone()
        } else {
            let affinity = Box::new(Affinity::new(cluster, name));
            Shards::with_server_filter(cluster, name, count, entity.channel, Some(affinity))?
        };
        let host = cluster.shard_host(name).expect("the shards have checked the name");
        let address = Arc::new(Address { name: name.into(), count, entity, shards, host });
        all.push(Arc::downgrade(&address));
        Ok(address)
    }

    /// The one group of an entity type. The error is for the user, and names the group `sender`.
    pub(crate) fn find(&self, entity: EntityType, sender: &str) -> Result<Arc<Address>, String> {
        let is_wanted = |address: &Arc<Address>| address.entity.id == entity.id;
        let found = Vec::from_iter(self.0.lock().iter().filter_map(Weak::upgrade).filter(is_wanted));
        let Some(first) = found.first() else {
            return Err(format!(
                "a message is for a group that this node does not know: make a `Durable<{}>` before you serve {:?}, and keep it",
                entity.name, sender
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
