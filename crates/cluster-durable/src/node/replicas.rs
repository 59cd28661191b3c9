//! The nodes of this process that `start` has started. It changes the defaults for their groups.

use std::sync::Mutex;

use cluster_manager::{Cluster, WeakCluster};

use crate::sync::lock;

static ALL: Mutex<Vec<WeakCluster>> = Mutex::new(Vec::new());

#[cfg(feature = "node")]
pub(crate) fn add(cluster: &Cluster) {
    let mut all = lock(&ALL);
    all.retain(|former| former.upgrade().is_some());
    all.push(cluster.downgrade());
}

pub(crate) fn contains(cluster: &Cluster) -> bool {
    let mut all = lock(&ALL).clone().into_iter().filter_map(|known| known.upgrade());
    all.any(|known| known.node() == cluster.node() && known.life() == cluster.life())
}
