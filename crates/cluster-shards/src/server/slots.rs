//! The shards that this node wants or holds, as their keepers and the handlers of requests share them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_manager::shards::Announcement;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::instance::Instance;
use crate::group::{Group, lock};
use crate::service::Service;
use crate::table::Member;

/// Locks are taken in this order: the slots, the group's table, one slot.
pub(super) struct Slots<S: Service> {
    pub(super) group: Arc<Group>,
    by_shard: Mutex<BTreeMap<u32, Arc<Slot<S>>>>,
    pub(super) moves: AtomicU64,
}

pub(super) struct Slot<S: Service> {
    pub(super) shard: u32,
    state: Mutex<SlotState<S>>,
    changed: Notify,
}

pub(super) struct SlotState<S: Service> {
    pub(super) is_wanted: bool,
    /// The member that should serve the shard, which may be this node.
    pub(super) assigned: Option<Member>,
    /// When the first offer of this term to that member failed.
    pub(super) refused_since: Option<Instant>,
    pub(super) is_held: bool,
    /// Set during the pause after a failure, in which this node does not ask for the lease.
    pub(super) is_backing_off: bool,
    /// Set while it takes requests.
    pub(super) instance: Option<Arc<Instance<S>>>,
    pub(super) passed: Option<Passed>,
    pub(super) problem: Option<String>,
}

/// The end of a hand-over to this node.
pub(super) struct Passed {
    pub(super) token: u64,
    pub(super) state: Option<Vec<u8>>,
    /// The voters remember the last term of a name only for a while.
    pub(super) until: Instant,
}

impl<S: Service> Slots<S> {
    pub(super) fn new(group: Arc<Group>) -> Self {
        Self { group, by_shard: Mutex::default(), moves: AtomicU64::new(0) }
    }

    pub(super) fn get(&self, shard: u32) -> Option<Arc<Slot<S>>> {
        lock(&self.by_shard).get(&shard).cloned()
    }

    pub(super) fn remove(&self, shard: u32) {
        lock(&self.by_shard).remove(&shard);
        self.group.changed.notify_one();
    }

    /// Takes over the table's plan, and returns the slots that are new.
    pub(super) fn plan(&self, is_draining: bool) -> Vec<Arc<Slot<S>>> {
        let mut slots = lock(&self.by_shard);
        let table = self.group.table();
        let wanted = if is_draining { Default::default() } else { table.wanted() };
        let added =
            Vec::from_iter(wanted.iter().filter(|shard| !slots.contains_key(shard)).map(|shard| Slot::new(*shard)));
        slots.extend(added.iter().map(|slot| (slot.shard, Arc::clone(slot))));
        for (shard, slot) in slots.iter() {
            slot.update(|state| {
                state.is_wanted = wanted.contains(shard);
                state.refused_since.take_if(|_| state.assigned.as_ref() != table.assigned(*shard));
                state.assigned = table.assigned(*shard).cloned();
            });
        }
        added
    }

    /// Fills in the announcement, and returns what is stuck without having failed.
    pub(super) fn describe(&self, said: &mut Announcement) -> Option<String> {
        let slots = lock(&self.by_shard);
        let budget = self.group.pause_budget;
        let mut stuck = None;
        said.owned.clear();
        for (shard, slot) in slots.iter() {
            let state = slot.state();
            let Some(instance) = &state.instance else { continue };
            if instance.busy_for() >= budget {
                stuck.get_or_insert_with(|| {
                    format!("shard {shard}: a request has run for over {budget:?}: find what its handler waits for")
                });
                continue;
            }
            said.owned.push(*shard);
            if let Some(member) = &state.assigned
                && state.refused_since.is_some_and(|since| since.elapsed() >= budget)
            {
                stuck.get_or_insert_with(|| {
                    format!("shard {shard}: {member} does not take it over: see whether it hangs or is cut off")
                });
            }
        }
        said.problem = slots.values().find_map(|slot| slot.state().problem.clone());
        said.moves = self.moves.load(Ordering::Relaxed);
        stuck
    }

    /// The loaded shard. If it is arriving or leaving, this waits for the end of that, within `patience`.
    pub(super) async fn instance(&self, shard: u32, patience: impl FnOnce() -> Duration) -> Option<Arc<Instance<S>>> {
        let settled = |state: &SlotState<S>| {
            let is_passed = || state.passed.as_ref().is_some_and(|passed| passed.until > Instant::now());
            let is_moving = || state.is_held || (state.is_wanted && is_passed());
            (state.instance.is_some() || !is_moving()).then(|| state.instance.clone())
        };
        let slot = self.get(shard)?;
        if let Some(instance) = settled(&slot.state()) {
            return instance;
        }
        // Boxed, so that the usual request does not carry a timer.
        Box::pin(tokio::time::timeout(patience(), slot.until(settled))).await.ok()?
    }
}

impl<S: Service> Slot<S> {
    fn new(shard: u32) -> Arc<Self> {
        let state = SlotState {
            is_wanted: true,
            assigned: None,
            refused_since: None,
            is_held: false,
            is_backing_off: false,
            instance: None,
            passed: None,
            problem: None,
        };
        Arc::new(Self { shard, state: Mutex::new(state), changed: Notify::new() })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, SlotState<S>> {
        lock(&self.state)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut SlotState<S>)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }

    pub(super) fn note_passed(&self, token: u64, state: Option<Vec<u8>>, lasts: Duration) {
        self.state().passed = Some(Passed { token, state, until: Instant::now() + lasts });
    }

    pub(super) async fn until<T>(&self, look: impl Fn(&SlotState<S>) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&self.state()) {
                return found;
            }
            changed.await;
        }
    }
}
