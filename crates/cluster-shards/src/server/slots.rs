//! The shards that this node wants or holds, as their keepers and the handlers of requests share them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::internal::shards::{Announcement, Arbiter, Succession};
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Context, NodeId};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::admission::Admission;
use super::custody::Saved;
use super::instance::Instance;
use super::loads::{LoadPermit, Loads, Need};
use super::probation::{Probation, Trial};
use super::quarantine::Quarantine;
use crate::group::Group;
use crate::service::Service;
use crate::table::Member;
use crate::terms::Terms;

/// How many shards leave this node at a time. Each has its state in memory twice.
const MOVES_MAX: usize = 16;

/// The longest that a request or a probe waits here for a shard that is expected, before its caller looks again.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// After this share of the failure timeout without a new server, no further one is expected.
const CALM_SHARE: u32 = 8;

/// Locks are taken in this order: the slots, the group's table, one slot.
pub(super) struct Slots<S: Service> {
    pub(super) group: Arc<Group>,
    pub(super) terms: Terms,
    by_shard: Mutex<BTreeMap<u32, Arc<Slot<S>>>>,
    pub(super) moves: AtomicU64,
    pub(super) departures: Semaphore,
    pub(super) admission: Admission,
    pub(super) loads: Arc<Loads>,
    pub(super) probation: Mutex<Probation>,
    pub(super) quarantine: Mutex<Quarantine>,
    /// Set by the first load, which does not wait for other servers: readiness depends on it.
    has_begun_loading: AtomicBool,
    /// Notified when the slots have followed the table.
    planned: Notify,
    /// Notified when a load has ended.
    pub(super) loaded: Notify,
    /// Notified when a load that had failed has succeeded.
    pub(super) recovered: Notify,
}

pub(super) struct Slot<S: Service> {
    pub(super) shard: u32,
    pub(super) state: Mutex<SlotState<S>>,
    changed: Notify,
}

/// Where a shard is in a term of this node.
pub(super) enum Phase<S: Service> {
    /// This node waits for the lease.
    Claiming,
    /// It has the lease, and waits for a permit or for `load`.
    Loading,
    Serving(Arc<Instance<S>>),
    /// It saves the shard, and takes the steps of [`super::lifecycle`].
    Ending,
}

pub(super) struct SlotState<S: Service> {
    pub(super) is_wanted: bool,
    /// The member that should serve the shard, which may be this node.
    pub(super) assigned: Option<Member>,
    /// When the first offer of this term to that member failed.
    pub(super) refused_since: Option<Instant>,
    pub(super) phase: Phase<S>,
    /// Set from the confirmation of an offer until its state has come.
    pub(super) is_receiving: bool,
    /// Set from a hand-over until this node next claims the shard.
    pub(super) has_successor: bool,
    /// Whether a request has found it unloaded.
    pub(super) is_asked: bool,
    nested_waiting: usize,
    /// Set if the last load has failed.
    pub(super) load_failed_at: Option<Instant>,
    /// The last pause after a failure.
    pub(super) pause: Duration,
    /// How long the last load took.
    pub(super) load_time: Duration,
    pub(super) passed: Option<Passed>,
    pub(super) problem: Option<String>,
}

impl<S: Service> SlotState<S> {
    pub(super) const fn is_held(&self) -> bool {
        !matches!(self.phase, Phase::Claiming)
    }

    pub(super) const fn instance(&self) -> Option<&Arc<Instance<S>>> {
        if let Phase::Serving(instance) = &self.phase { Some(instance) } else { None }
    }

    /// Returns the instance, if it was serving.
    pub(super) fn stop_serving(&mut self) -> Option<Arc<Instance<S>>> {
        match std::mem::replace(&mut self.phase, Phase::Ending) {
            Phase::Serving(instance) => Some(instance),
            _ => None,
        }
    }

    /// The member that should take the shard, if it has refused to.
    pub(super) fn refusing(&self) -> Option<&Member> {
        self.refused_since.and(self.assigned.as_ref())
    }
}

/// What the term with this token has left for the next.
pub(super) struct Passed {
    pub(super) token: u64,
    pub(super) saved: Option<Saved>,
    /// It is dropped if the lease has not come by then.
    pub(super) until: Instant,
    /// `None` if that term was this node's.
    pub(super) from: Option<NodeId>,
    /// `None` then too, and if the offer was urgent.
    pub(super) reservation: Option<Reservation>,
    pub(super) _precedence: Box<dyn Succession>,
}

/// What lets the load of an offered shard begin at once.
pub(super) struct Reservation {
    pub(super) trial: Trial,
    pub(super) permit: LoadPermit,
}

impl<S: Service> Slots<S> {
    pub(super) fn new(group: Arc<Group>, arbiter: Option<Arc<dyn Arbiter>>) -> Self {
        Self {
            terms: Terms::new(Arc::clone(&group), arbiter),
            by_shard: Mutex::default(),
            moves: AtomicU64::new(0),
            departures: Semaphore::new(MOVES_MAX),
            admission: Admission::new(Arc::clone(&group)),
            loads: Loads::new(Arc::clone(&group)),
            probation: Mutex::new(Probation::new(group.pause_budget)),
            quarantine: Mutex::new(Quarantine::new(group.pause_budget)),
            has_begun_loading: AtomicBool::new(false),
            planned: Notify::new(),
            loaded: Notify::new(),
            recovered: Notify::new(),
            group,
        }
    }

    /// The permit for a shard without state that nobody has asked for. It waits while servers keep arriving, for at most
    /// the failure timeout. Otherwise the first server of a cold start would load nearly every shard, only to hand it
    /// over.
    pub(super) async fn unhurried_permit(&self, is_retry: bool) -> LoadPermit {
        let budget = self.group.pause_budget;
        let is_first = !self.has_begun_loading.swap(true, Ordering::Relaxed);
        let latest = Instant::now() + if is_first { Duration::ZERO } else { budget };
        let calm_at = || latest.min(*self.group.arrived_at.lock() + budget / CALM_SHARE);
        loop {
            while calm_at() > Instant::now() {
                sleep_until(calm_at()).await;
            }
            let permit = self.loads.acquire(Need::Unowned, is_retry).await;
            if calm_at() <= Instant::now() {
                return permit;
            }
        }
    }

    pub(super) fn wanted(&self, shard: u32) -> Option<Arc<Slot<S>>> {
        self.get(shard).filter(|slot| slot.state.lock().is_wanted)
    }

    /// Makes this node ask for a shard, whichever member it is assigned to.
    pub(super) async fn stand_in(&self, shard: u32) -> Arc<Slot<S>> {
        self.group.table.lock().stand_in(shard);
        self.group.changed.notify_one();
        loop {
            let planned = self.planned.notified();
            if let Some(slot) = self.wanted(shard) {
                return slot;
            }
            planned.await;
        }
    }

    pub(super) fn get(&self, shard: u32) -> Option<Arc<Slot<S>>> {
        self.by_shard.lock().get(&shard).cloned()
    }

    pub(super) fn remove(&self, shard: u32) {
        self.by_shard.lock().remove(&shard);
        self.group.changed.notify_one();
    }

    /// Takes over the table's plan, and returns the slots that are new.
    pub(super) fn plan(&self, is_draining: bool) -> Vec<Arc<Slot<S>>> {
        let mut slots = self.by_shard.lock();
        let table = self.group.table.lock();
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
        self.planned.notify_waiters();
        added
    }

    /// Whether loads wait for their permits, or most have failed.
    pub(super) fn is_behind(&self) -> bool {
        let slots = self.by_shard.lock();
        let failed = slots.values().filter(|slot| slot.state.lock().load_failed_at.is_some()).count();
        2 * failed > slots.len() || self.loads.has_queue()
    }

    /// Fills in the announcement, and returns what is stuck without having failed.
    pub(super) fn describe(&self, said: &mut Announcement) -> Option<String> {
        let held_back = self.group.table.lock().crash_loop().map(|it| it.member.clone());
        let slots = self.by_shard.lock();
        let budget = self.group.pause_budget;
        let mut stuck = None;
        said.owned.clear();
        for (shard, slot) in slots.iter() {
            let state = slot.state.lock();
            let Some(instance) = state.instance() else { continue };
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
                // That member reads this too, and has no record of its own crashes.
                let why = if held_back.as_ref() == Some(member) {
                    "it has crashed repeatedly, and gets shards once it has stayed up for a while"
                } else {
                    "see whether it hangs, crashes or is cut off"
                };
                stuck.get_or_insert_with(|| format!("shard {shard}: {member} does not take it over: {why}"));
            }
        }
        said.problem = slots.values().find_map(|slot| slot.state.lock().problem.clone());
        said.moves = self.moves.load(Ordering::Relaxed);
        stuck
    }

    /// The loaded shard, other than one that was found closed. If the shard is expected here or is leaving, this waits
    /// for the end of that, for a while.
    pub(super) async fn instance(
        &self,
        shard: u32,
        closed: Option<&Arc<Instance<S>>>,
        from: &Context,
        is_nested: bool,
    ) -> Option<Arc<Instance<S>>> {
        let open = |state: &SlotState<S>| {
            state.instance().cloned().filter(|instance| closed.is_none_or(|closed| !Arc::ptr_eq(closed, instance)))
        };
        let slot = self.get(shard)?;
        if let Some(instance) = open(&slot.state.lock()) {
            return Some(instance);
        }
        if !slot.state.lock().is_asked {
            slot.update(|state| state.is_asked = true);
        }
        let settled = async {
            // The request of a handler holds up another shard, so it goes first. Otherwise a retry could close the
            // cycle again whose failure has caused this load.
            let _nested = is_nested.then(|| Nested::new(&slot));
            loop {
                let changed = slot.changed.notified();
                {
                    let is_expected =
                        self.group.table.lock().expected(shard).is_some_and(|member| **member == self.group.own);
                    let state = slot.state.lock();
                    let is_coming = state.is_held() || state.passed.is_some() || (is_expected && state.is_wanted);
                    match open(&state) {
                        Some(instance) if is_nested || state.nested_waiting == 0 => return Some(instance),
                        None if !is_coming => return None,
                        _ => {}
                    }
                }
                // The table does not say when it expects another member.
                let _ = timeout(WAIT_MAX, changed).await;
            }
        };
        let left = from.time_left().unwrap_or(Duration::MAX);
        let limit = if is_nested { left / 2 } else { WAIT_MAX.min(left / 2) };
        // Boxed, so that the usual request does not carry a timer.
        Box::pin(timeout(limit, settled)).await.ok()?
    }
}

/// Counts a handler's request that waits for a shard to be loaded.
struct Nested<'a, S: Service>(&'a Slot<S>);

impl<'a, S: Service> Nested<'a, S> {
    fn new(slot: &'a Slot<S>) -> Self {
        slot.state.lock().nested_waiting += 1;
        Self(slot)
    }
}

impl<S: Service> Drop for Nested<'_, S> {
    fn drop(&mut self) {
        self.0.update(|state| state.nested_waiting -= 1);
    }
}

impl<S: Service> Slot<S> {
    fn new(shard: u32) -> Arc<Self> {
        let state = SlotState {
            is_wanted: true,
            assigned: None,
            refused_since: None,
            phase: Phase::Claiming,
            is_receiving: false,
            has_successor: false,
            is_asked: false,
            nested_waiting: 0,
            load_failed_at: None,
            pause: Duration::ZERO,
            load_time: Duration::ZERO,
            passed: None,
            problem: None,
        };
        Arc::new(Self { shard, state: Mutex::new(state), changed: Notify::new() })
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut SlotState<S>) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    pub(super) async fn until<T>(&self, look: impl Fn(&SlotState<S>) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&self.state.lock()) {
                return found;
            }
            changed.await;
        }
    }
}
