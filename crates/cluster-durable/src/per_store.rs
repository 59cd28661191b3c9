//! What the groups of one node share if they have the same store. They know nothing else of each other.

use std::sync::{Arc, Mutex, Weak};

use cluster_manager::{Cluster, NodeId};

use crate::lock;
use crate::store::Store;

pub(crate) struct PerStore<T>(Mutex<Vec<Entry<T>>>);

struct Entry<T> {
    node: (NodeId, u64),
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
        let (node, store) = ((cluster.node().clone(), cluster.life().get()), Arc::downgrade(store));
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
