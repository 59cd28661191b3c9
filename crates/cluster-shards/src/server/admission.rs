//! Lets a request begin only while it can still be answered in time.
//!
//! It waits in two queues, which shed as the pool's do. One is for its shard's turn. The other limits the handlers of all
//! shards, which would otherwise queue in their store, where nothing can refuse them. That limit is off until handlers miss
//! their deadlines. It then falls with each miss, and rises with each timely answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::HandlerError;
use cluster_manager::pool::internal::limiter::{Limiter, Permit};
use cluster_manager::types::internal::sync::Mutex;
use cluster_sites::planted;
use tokio::time::Instant;

use crate::group::Group;

/// The limiter's capacity is fixed, so each handler takes this divided by the limit.
const CAPACITY: usize = 1 << 28;

const LIMIT_MIN: f64 = 4.0;

/// No limit, since a node has no more shards.
const UNLIMITED: f64 = 10_000.0;

/// A few misses set no limit.
const LIMIT_MAX: f64 = UNLIMITED + 16.0;

/// After this many timeouts without a miss, an overload is over.
const CALM: u32 = 8;

/// The time that a request has on this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub(super) arrived: Instant,
    pub(super) deadline: Instant,
}

impl Budget {
    fn total(self) -> Duration {
        self.deadline - self.arrived
    }
}

/// A limiter that knows how long its permits are usually kept.
pub(super) struct Queue {
    pub(super) limiter: Arc<Limiter>,
    usual_micros: AtomicU64,
}

impl Queue {
    pub(super) fn new(capacity: usize) -> Self {
        Self { limiter: Limiter::new(capacity), usual_micros: AtomicU64::new(0) }
    }

    pub(super) fn try_acquire(&self, weight: usize) -> Option<Permit> {
        if self.limiter.has_queue() { None } else { self.limiter.try_acquire(weight) }
    }

    fn usual(&self) -> Duration {
        Duration::from_micros(self.usual_micros.load(Ordering::Relaxed))
    }

    /// Updates the moving average.
    pub(super) fn note(&self, took: Duration) {
        let usual = self.usual_micros.load(Ordering::Relaxed);
        self.usual_micros.store((3 * usual + took.as_micros() as u64) / 4, Ordering::Relaxed);
    }

    /// Leaves the usual time for the work, and an eighth of the budget for the reply and for work that takes longer.
    fn latest_start(&self, budget: Budget) -> Instant {
        let eighth = budget.total() / 8;
        budget.arrived + (7 * eighth).saturating_sub(self.usual()).max(eighth)
    }
}

/// What the shards of a group share on this node.
pub(super) struct Admission {
    pub(super) group: Arc<Group>,
    handlers: Queue,
    concurrency: Mutex<Concurrency>,
    /// The first shard that refused a request in the present overload, and the time of the last refusal.
    overload: Mutex<Option<(u32, Instant)>>,
}

struct Concurrency {
    running: u32,
    limit: f64,
    missed_at: Instant,
}

/// Counts a request that waits.
struct Waiting<'a>(&'a Group);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.host.update_stats(|stats| stats.requests_waiting -= 1);
    }
}

impl Admission {
    pub(super) fn new(group: Arc<Group>) -> Self {
        let concurrency = Mutex::new(Concurrency { running: 0, limit: LIMIT_MAX, missed_at: Instant::now() });
        Self { group, handlers: Queue::new(CAPACITY), concurrency, overload: Mutex::default() }
    }

    pub(super) async fn wait(
        &self,
        queue: &Queue,
        shard: u32,
        budget: Budget,
        weigh: impl FnMut() -> usize,
    ) -> Result<Permit, HandlerError> {
        self.group.host.update_stats(|stats| stats.requests_waiting += 1);
        let _waiting = Waiting(&self.group);
        let never_sheds = planted!(NeverSheds);
        let latest = if never_sheds { budget.deadline + budget.total() } else { queue.latest_start(budget) };
        queue.limiter.acquire(latest, weigh, |_| false).await.map_err(|_denied| self.refuse(shard))
    }

    fn refuse(&self, shard: u32) -> HandlerError {
        self.group.host.update_stats(|stats| stats.requests_refused += 1);
        let mut overload = self.overload.lock();
        if overload.is_none() {
            self.group.changed.notify_one();
        }
        *overload = Some((overload.map_or(shard, |(first, _)| first), Instant::now()));
        HandlerError::Overloaded(format!("shard {shard} or its store has more requests than it can answer in time"))
    }

    pub(super) fn problem(&self) -> Option<String> {
        let mut overload = self.overload.lock();
        overload.take_if(|(_, last)| last.elapsed() >= self.group.pause_budget / 2);
        let (shard, _) = (*overload)?;
        Some(format!(
            "shard {shard}: it refuses requests that it cannot answer in time: look for a hot key or a slow store"
        ))
    }

    /// Lets a handler begin if there is no limit.
    pub(super) fn try_begin<'a>(&'a self, turn: &'a Queue, budget: Budget, now: Instant) -> Option<Admitted<'a>> {
        let mut concurrency = self.concurrency.lock();
        if concurrency.limit < UNLIMITED {
            return None;
        }
        concurrency.running += 1;
        Some(Admitted { admission: self, turn, budget, began: now, is_answered: false, _permit: None })
    }

    /// Waits for room among the handlers, or until one of them waits for this shard and so cannot make room.
    pub(super) async fn begin<'a>(
        &'a self,
        turn: &'a Queue,
        shard: u32,
        budget: Budget,
        awaited: impl Future<Output = ()>,
    ) -> Result<Admitted<'a>, HandlerError> {
        let weigh = || CAPACITY / self.concurrency.lock().limit as usize;
        let permit = tokio::select! {
            biased;
            permit = self.wait(&self.handlers, shard, budget, weigh) => Some(permit?),
            () = awaited => None,
        };
        self.concurrency.lock().running += 1;
        Ok(Admitted { admission: self, turn, budget, began: Instant::now(), is_answered: false, _permit: permit })
    }
}

/// A handler whose caller still waits. Dropping it adjusts the limit.
pub(super) struct Admitted<'a> {
    admission: &'a Admission,
    turn: &'a Queue,
    budget: Budget,
    began: Instant,
    is_answered: bool,
    _permit: Option<Permit>,
}

impl Admitted<'_> {
    pub(super) fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let took = now - self.began;
        let total = self.budget.total();
        let handlers = &self.admission.handlers;
        let Concurrency { running, limit, missed_at } = &mut *self.admission.concurrency.lock();
        // A caller's cancellation may come a little before the deadline here. One that gives less than the usual time
        // says nothing about the store.
        let has_missed = || self.budget.deadline - now <= total / 16 && took >= handlers.usual();
        if self.is_answered {
            // Half as many again still end in time. Beyond that, the limit settles where one in 17 misses.
            let has_room = took < total / 2 || now - *missed_at > CALM * total;
            *limit = LIMIT_MAX.min(*limit + if has_room { 0.5 } else { 1.0 / 16.0 });
            handlers.note(took);
        } else if has_missed() {
            *missed_at = now;
            *limit -= 1.0;
            if *limit < UNLIMITED {
                // A limit far above what runs would take long to have an effect.
                *limit = limit.clamp(LIMIT_MIN, 2.0 * (f64::from(*running) + LIMIT_MIN));
            }
        }
        *running -= 1;
        self.turn.note(took);
    }
}
