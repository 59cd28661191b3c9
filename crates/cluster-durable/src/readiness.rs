//! Whether a node that cannot use one of its stores is still ready.
//!
//! With [`StoreReadiness::Any`], each store's obstacle is only a warning. So the node counts its usable stores, and one
//! further problem keeps it unready while that count is 0.

use std::sync::Arc;

use cluster_manager::types::sync::Mutex;
use cluster_manager::{Cluster, ProblemKind, ProblemSlot, Severity};

const NONE_USABLE: ProblemKind = ProblemKind::new("durable_stores_unusable");

/// Which of its stores a node needs to be ready. It matters only if the node's groups use several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreReadiness {
    /// The node is unready while it cannot use this group's store.
    #[default]
    Required,
    /// Any store is enough. While this group's store is down, or has given the group to the other side of a partition,
    /// health only warns of that. The node is unready while it can use no store at all. All groups of a store need this
    /// choice for it to take effect.
    ///
    /// The node is still unready in these cases, so that a rollout stalls on a release that cannot serve:
    ///
    /// - It has not loaded its first shard of the group, and another member serves the group. So a node that has started
    ///   during an outage can be unready for a moment when the store returns.
    /// - It has opened the store at its start, and has not loaded its first shard yet.
    /// - A later `Entity::VERSION` has written the group, or the group was restored or moved while the node ran.
    Any,
}

impl StoreReadiness {
    /// The severity of an obstacle in the group's store.
    pub(crate) const fn severity(self) -> Severity {
        match self {
            Self::Required => Severity::Unready,
            Self::Any => Severity::Warning,
        }
    }
}

/// Counts the stores that a node can use.
#[derive(Default)]
pub(crate) struct UsableStores(Mutex<Tally>);

#[derive(Default)]
struct Tally {
    count: usize,
    /// `None` until a group has chosen [`StoreReadiness::Any`].
    slot: Option<ProblemSlot>,
}

/// Counts for one store until it is dropped.
pub(crate) struct UsableStore(Arc<UsableStores>);

impl UsableStores {
    /// From now on, the node is unready while it can use no store.
    pub(crate) fn require_one(&self, cluster: &Cluster) {
        let slot = cluster.problem_slot(NONE_USABLE);
        self.update(|tally| tally.slot = tally.slot.take().or(Some(slot)));
    }

    pub(crate) fn add(self: &Arc<Self>) -> UsableStore {
        self.update(|tally| tally.count += 1);
        UsableStore(Arc::clone(self))
    }

    fn update(&self, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.0.lock();
        change(&mut tally);
        match &tally.slot {
            Some(slot) if tally.count == 0 => {
                slot.set(
                    Severity::Unready,
                    "this node can use none of its stores: see its other problems for the causes",
                );
            }
            Some(slot) => slot.clear(),
            None => {}
        }
    }
}

impl Drop for UsableStore {
    fn drop(&mut self) {
        self.0.update(|tally| tally.count -= 1);
    }
}
