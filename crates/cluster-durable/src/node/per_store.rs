//! What the groups of one node share if they have the same store. They know nothing else of each other.

use std::sync::{Arc, Mutex, Weak};

use cluster_manager::Cluster;
use tokio_util::sync::CancellationToken;

use crate::store::Store;
use crate::sync::lock;

pub(crate) struct PerStore<T>(Mutex<Vec<Entry<T>>>);

struct Entry<T> {
    /// The token identifies the node, because the nodes of two simulated worlds can have the same name and life.
    node: CancellationToken,
    number: u32,
    store: Weak<dyn Store>,
    value: Weak<T>,
}

impl<T> PerStore<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    /// The value lives for as long as its users keep it. `make` gets a number that the node's other values do not have.
    pub(crate) fn get(&self, cluster: &Cluster, store: &Arc<dyn Store>, make: impl FnOnce(u32) -> Arc<T>) -> Arc<T> {
        let (node, store) = (cluster.stopping(), Arc::downgrade(store));
        let mut all = lock(&self.0);
        all.retain(|entry| entry.value.strong_count() > 0);
        let mut same = all.iter().filter(|entry| entry.node == node && entry.store.ptr_eq(&store));
        if let Some(value) = same.find_map(|entry| entry.value.upgrade()) {
            return value;
        }
        let number = all.iter().filter(|entry| entry.node == node).map(|entry| entry.number + 1).max().unwrap_or(0);
        let value = make(number);
        all.push(Entry { node, number, store, value: Arc::downgrade(&value) });
        value
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_testkit::{SimStore, StackConfig, StackWorld};

    use super::*;
    use crate::store::Tables;

    /// The number goes into the id of the node's row, so a run would otherwise depend on the tests beside it.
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
        let numbers = PerStore::new();
        let given =
            [(node, &a), (twin, &b), (node, &c), (node, &a)].map(|(node, store)| numbers.get(node, store, Arc::new));
        assert_eq!(given.map(|number| *number), [0, 0, 1, 0]);
    }
}
