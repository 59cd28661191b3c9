//! What the groups of one node share. The node's `Cluster` owns this value.
//!
//! Add a field here instead of a `static`: one process can run many nodes, and those of two simulated worlds even have
//! the same names. No field may hold a `Cluster`, or the node would never be dropped.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use cluster_manager::Cluster;
use cluster_manager::internal::layers::Layers;
use cluster_manager::types::internal::sync::Mutex;
use cluster_shards::ShardError;

use crate::arbiter::ArbiterContext;
use crate::arbiter::startup::Startup;
use crate::caller::Caller;
use crate::caller::address::Directory;
use crate::entity::EntityType;
use crate::owner::messages::poller::Poller;
use crate::readiness::UsableStores;
use crate::store::Store;

#[derive(Default)]
pub(crate) struct NodeState {
    /// Whether `start` has started the node, which changes the defaults of its groups.
    pub(super) is_replica: AtomicBool,
    /// What `start` has learnt for the arbiter.
    pub(super) startup: OnceLock<Startup>,
    /// Finds the group to which a handler's message goes.
    pub(super) directory: Arc<Directory>,
    next_request_id: Arc<AtomicU64>,
    /// A poller finds the due messages of all groups in its store.
    pub(super) pollers: PerStore<Poller>,
    /// The node's membership and leases in each store that decides who owns the shards.
    pub(super) arbiters: PerStore<ArbiterContext>,
    pub(super) usable_stores: Arc<UsableStores>,
}

impl NodeState {
    pub(crate) fn of(cluster: &Cluster) -> Arc<Self> {
        Layers::of(cluster).state()
    }

    /// Makes the calling side of a handle, and lets the node's other groups send messages to its group.
    pub(crate) fn add_caller(
        &self,
        cluster: &Cluster,
        name: &str,
        shards: u32,
        entity: EntityType,
    ) -> Result<Arc<Caller>, ShardError> {
        let address = self.directory.add(cluster, name, shards, entity)?;
        Ok(Arc::new(Caller::new(cluster, address, Arc::clone(&self.next_request_id))))
    }
}

/// One value for each handle of a store. A value lives for as long as the groups that use it.
pub(super) struct PerStore<T>(Mutex<Vec<Entry<T>>>);

struct Entry<T> {
    number: u32,
    store: Weak<dyn Store>,
    value: Weak<T>,
}

impl<T> Default for PerStore<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerStore<T> {
    pub(super) fn has(&self, store: &Arc<dyn Store>) -> bool {
        let store = Arc::downgrade(store);
        self.0.lock().iter().any(|entry| entry.store.ptr_eq(&store) && entry.value.strong_count() > 0)
    }

    /// `create` gets a number that none of the other values has.
    pub(super) fn get_or_create(&self, store: &Arc<dyn Store>, create: impl FnOnce(u32) -> Arc<T>) -> Arc<T> {
        let store = Arc::downgrade(store);
        let mut all = self.0.lock();
        all.retain(|entry| entry.value.strong_count() > 0);
        if let Some(value) = all.iter().filter(|it| it.store.ptr_eq(&store)).find_map(|it| it.value.upgrade()) {
            return value;
        }
        let number = all.last().map_or(0, |entry| entry.number + 1);
        let value = create(number);
        all.push(Entry { number, store, value: Arc::downgrade(&value) });
        value
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_testkit::{SimStore, StackConfig, StackWorld};

    use super::*;
    use crate::store::Tables;

    /// The number goes into the id of the node's row in the store's membership table, so a run would otherwise depend
    /// on the tests beside it.
    #[test]
    fn a_node_numbers_its_stores_without_regard_to_its_twin_in_another_world() {
        let worlds = [(); 2].map(|()| {
            let mut world = StackWorld::new(StackConfig::default(), 1);
            world.start_cluster(1);
            world
        });
        let [node, twin] = worlds.each_ref().map(|world| world.cluster(0));
        assert_eq!((node.node(), node.life()), (twin.node(), twin.life()));
        let [a, b, c] =
            [(); 3].map(|()| Arc::new(SimStore::new(Tables::default(), Duration::ZERO, 1)) as Arc<dyn Store>);
        let numbers = |node| Layers::of(node).state::<PerStore<u32>>();
        let given = [(node, &a), (twin, &b), (node, &c), (node, &a)]
            .map(|(node, store)| numbers(node).get_or_create(store, Arc::new));
        assert_eq!(given.map(|number| *number), [0, 0, 1, 0]);
    }
}
