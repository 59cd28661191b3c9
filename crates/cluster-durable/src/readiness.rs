//! Whether a node that cannot use one of its stores is still ready.
//!
//! With [`StoreReadiness::Any`], each store's obstacle is only a warning. So the node counts its usable stores, and one
//! further problem keeps it unready while that count is 0.
//!
//! Only a store that is an arbiter has heartbeats, which tell when it is down. One whose group has voters would count for
//! ever once it is open, so it counts only while no arbiter's group has chosen `Any`.

use std::sync::Arc;

use cluster_manager::Cluster;
use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::types::internal::sync::Mutex;

use crate::store::Arbiter;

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
    /// Readiness does not follow the store of a group with voters once that is open. So such a store is not enough if the
    /// node has this choice for a group whose arbiter is its store. Otherwise it keeps the node ready even while it is down.
    ///
    /// The node is still unready in these cases, so that a rollout stalls on a release that cannot serve:
    ///
    /// - It has not loaded its first shard of the group, and another member serves the group. So a node that has started
    ///   during an outage can be unready for a moment when the store returns.
    /// - It has opened the store at its start, and has not loaded its first shard yet.
    /// - The store answers, but lacks the group and has not been prepared by `cluster-durable init`.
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
    /// The usable stores that are arbiters.
    arbiters: usize,
    /// The groups with voters that have opened their stores.
    with_voters: usize,
    /// Whether a group whose arbiter is its store has chosen [`StoreReadiness::Any`].
    needs_arbiter: bool,
    /// `None` until a group has chosen [`StoreReadiness::Any`].
    slot: Option<ProblemSlot>,
}

impl Tally {
    const fn count_mut(&mut self, arbiter: Arbiter) -> &mut usize {
        match arbiter {
            Arbiter::Store => &mut self.arbiters,
            Arbiter::Voters => &mut self.with_voters,
        }
    }

    const fn has_none(&self) -> bool {
        self.arbiters == 0 && (self.needs_arbiter || self.with_voters == 0)
    }
}

/// Counts for one store until it is dropped.
pub(crate) struct UsableStore(Arc<UsableStores>, Arbiter);

impl UsableStores {
    /// From now on, the node is unready while it can use no store. `arbiter` is that of the group that asks for this.
    pub(crate) fn require_one(&self, cluster: &Cluster, arbiter: Option<Arbiter>) {
        let slot = cluster.problem_slot(NONE_USABLE);
        self.update(|tally| {
            tally.slot.get_or_insert(slot);
            tally.needs_arbiter |= arbiter == Some(Arbiter::Store);
        });
    }

    pub(crate) fn add(self: &Arc<Self>, arbiter: Arbiter) -> UsableStore {
        self.update(|tally| *tally.count_mut(arbiter) += 1);
        UsableStore(Arc::clone(self), arbiter)
    }

    fn update(&self, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.0.lock();
        change(&mut tally);
        match &tally.slot {
            Some(slot) if tally.has_none() => {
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
        self.0.update(|tally| *tally.count_mut(self.1) -= 1);
    }
}
