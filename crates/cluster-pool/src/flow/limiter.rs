//! A weighted semaphore with load shedding.
//!
//! A plain queue that has grown as long as its callers' timeouts stays so: each caller gets its permit too late to use
//! it. And if those who hold the permits wait for those in the queue, nothing moves at all. In both cases this limiter
//! sheds its queue. The callers in it get a refusal that is safe to retry, and the next ones find it empty.
//!
//! `Limiter::leave` detects the first case, and `Limiter::shed_when_stuck` the second.
//!
//! A caller takes a `Permit` before its work, and calls `Permit::succeed` if the work was done. Otherwise it only drops
//! the permit. Peers limit their requests in flight like this, and the router the handlers of a channel.
//! `cluster-shards` uses the limiter too, which is why it is public. It cannot call `succeed`, and so passes an
//! `is_stuck` that always says no.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use super::read_budget::STALL_TIMEOUT;
use crate::sync::gauge::Gauge;

/// Permits, handed out in the order of asking.
#[derive(Debug)]
pub struct Limiter {
    capacity: usize,
    /// Has one permit for each free unit of weight. They are forgotten when taken, and `Permit` adds them again.
    permits: Arc<Semaphore>,
    /// Held by the first in the queue, the only one whose weight has to be known.
    head: Semaphore,
    /// The number of callers in the queue. While there are any, `acquire` lets no new caller overtake them.
    queued: Gauge,
    waiters: Mutex<Waiters>,
    /// Counts the permits that have [succeeded](Permit::succeed). If it stands still, the queue may be stuck.
    successes: AtomicU64,
    /// How often the queue was shed because it was stuck.
    standstills: AtomicU64,
}

#[derive(Debug, Default)]
struct Waiters {
    /// By deadline and number. Dropping a sender sheds its waiter, unless that has its permit already: an entry stays
    /// until it is shed or the permit is dropped.
    by_deadline: BTreeMap<(Instant, u64), oneshot::Sender<()>>,
    /// The last number given out. Numbers tell apart waiters with the same deadline.
    numbers: u64,
}

impl Waiters {
    /// Removes the waiters whose deadlines are before `at`. Dropping the result sheds them.
    fn take_due_before(&mut self, at: Instant) -> BTreeMap<(Instant, u64), oneshot::Sender<()>> {
        let later = self.by_deadline.split_off(&(at, 0));
        std::mem::replace(&mut self.by_deadline, later)
    }
}

/// Why a caller got no permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// Its deadline has passed.
    Late,
    /// The queue was shed.
    Shed,
}

impl Limiter {
    /// A limiter with this many permits, at least one.
    pub fn new(capacity: usize) -> Arc<Self> {
        let capacity = capacity.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Arc::new(Self {
            capacity,
            permits: Arc::new(Semaphore::new(capacity)),
            head: Semaphore::new(1),
            queued: Gauge::default(),
            waiters: Mutex::default(),
            successes: AtomicU64::new(0),
            standstills: AtomicU64::new(0),
        })
    }

    /// The bare permits, for callers that have no deadline. These compete only with the first in the queue, are never
    /// shed, and do not count for `has_queue`.
    pub fn semaphore(&self) -> Arc<Semaphore> {
        Arc::clone(&self.permits)
    }

    /// The weight of the permits that are out.
    pub(crate) fn in_use(&self) -> usize {
        self.capacity - self.permits.available_permits()
    }

    /// How often the queue was shed because it was stuck. Callers that wait elsewhere for their turn here compare it.
    pub(crate) fn standstills(&self) -> u64 {
        self.standstills.load(Ordering::Relaxed)
    }

    /// Whether anyone waits for a permit.
    pub fn has_queue(&self) -> bool {
        self.queued.get() > 0
    }

    /// A permit, if there is room now. A weight above the capacity takes all of it. It does not check for a queue.
    pub fn try_acquire(self: &Arc<Self>, weight: usize) -> Option<Permit> {
        let weight = weight.min(self.capacity);
        self.permits.try_acquire_many(weight as u32).ok()?.forget();
        Some(Permit { limiter: Arc::clone(self), weight, waiter: None })
    }

    /// Waits for a permit. `weigh` is called whenever the caller is the next, which may be twice. `is_stuck` is asked
    /// whenever no permit has [succeeded](Permit::succeed) for a while, with that time; if it says so, the queue is
    /// shed, except for the callers with over twice as much time as this one. Dropping the future leaves the queue.
    pub async fn acquire(
        self: &Arc<Self>,
        deadline: Instant,
        mut weigh: impl FnMut() -> usize,
        is_stuck: impl Fn(Duration) -> bool,
    ) -> Result<Permit, Denied> {
        if !self.has_queue()
            && let Some(permit) = self.try_acquire(weigh())
        {
            return Ok(permit);
        }
        // Boxed, so that the many callers that never wait stay small.
        Box::pin(self.wait(deadline, weigh, is_stuck)).await
    }

    async fn wait(
        self: &Arc<Self>,
        deadline: Instant,
        mut weigh: impl FnMut() -> usize,
        is_stuck: impl Fn(Duration) -> bool,
    ) -> Result<Permit, Denied> {
        cluster_sites::reachable!(crate::sites::REQUESTS_BUSY);
        let _queued = self.queued.raise(1);
        let (waiter, shed) = self.enqueue(deadline);
        // The permit is made before the wait, without weight, so that its drop calls `leave` however the wait ends.
        let mut permit = Permit { limiter: Arc::clone(self), weight: 0, waiter: Some(Box::new(waiter)) };
        let granted = async {
            let _head = self.head.acquire().await;
            let weight = weigh().min(self.capacity);
            self.permits.acquire_many(weight as u32).await.expect("nobody closes it").forget();
            weight
        };
        permit.weight = tokio::select! {
            biased;
            () = tokio::time::sleep_until(deadline) => return Err(Denied::Late),
            _shed = shed => return Err(Denied::Shed),
            weight = granted => weight,
            () = self.shed_when_stuck(waiter, is_stuck) => return Err(Denied::Shed),
        };
        Ok(permit)
    }

    fn enqueue(&self, deadline: Instant) -> (Waiter, oneshot::Receiver<()>) {
        let (sender, shed) = oneshot::channel();
        let mut waiters = self.waiters.lock();
        waiters.numbers += 1;
        let number = waiters.numbers;
        waiters.by_deadline.insert((deadline, number), sender);
        (Waiter { since: Instant::now(), deadline, number }, shed)
    }

    /// Returns once `is_stuck` has agreed, and the waiters with similar deadlines are shed. It looks for progress after
    /// half of the waiter's timeout, but at least once a second (`STALL_TIMEOUT`).
    async fn shed_when_stuck(&self, waiter: Waiter, is_stuck: impl Fn(Duration) -> bool) {
        let timeout = waiter.deadline.saturating_duration_since(waiter.since);
        let interval = (timeout / 2).clamp(Duration::from_millis(1), STALL_TIMEOUT);
        let mut still_for = Duration::ZERO;
        while still_for.is_zero() || !is_stuck(still_for) {
            let before = self.successes.load(Ordering::Relaxed);
            tokio::time::sleep(interval).await;
            let has_moved = self.successes.load(Ordering::Relaxed) != before;
            still_for = if has_moved { Duration::ZERO } else { still_for + interval };
        }
        self.standstills.fetch_add(1, Ordering::Relaxed);
        let _shed = self.waiters.lock().take_due_before(waiter.deadline + timeout);
    }

    /// Called when a caller that had to wait is done, with or without a permit. If it has used up its time, the queue
    /// is too long, so this sheds the waiters that have less time left than twice what it spent waiting and working.
    fn leave(&self, waiter: Waiter) {
        let now = Instant::now();
        let spent = now - waiter.since;
        let mut waiters = self.waiters.lock();
        let _own = waiters.by_deadline.remove(&(waiter.deadline, waiter.number));
        // A requester's cancellation may arrive a little before the deadline here, so having less than a sixteenth of
        // the spent time left counts as a miss too.
        let has_missed = waiter.deadline.saturating_duration_since(now) < spent / 16;
        let _shed = has_missed.then(|| waiters.take_due_before(now + 2 * spent));
        drop(waiters);
    }
}

/// A caller that had to wait. `deadline` and `number` are its key in `Waiters::by_deadline`.
#[derive(Debug, Clone, Copy)]
struct Waiter {
    since: Instant,
    deadline: Instant,
    number: u64,
}

/// Returns its weight when it is dropped.
#[derive(Debug)]
pub struct Permit {
    limiter: Arc<Limiter>,
    weight: usize,
    /// Set if it had to wait. Whether the wait was too long shows only when the permit is dropped.
    waiter: Option<Box<Waiter>>,
}

impl Permit {
    /// Notes that its work was done. Timeouts and refusals free permits too, but are no progress.
    pub(crate) fn succeed(self) {
        self.note_success();
    }

    /// The same, for a permit that is shared.
    pub(crate) fn note_success(&self) {
        self.limiter.successes.fetch_add(1, Ordering::Relaxed);
    }

    /// Judges the caller's wait now, because it has gone. Its work keeps the permit.
    pub(crate) fn end_wait(&mut self) {
        if let Some(waiter) = self.waiter.take() {
            self.limiter.leave(*waiter);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.end_wait();
        self.limiter.permits.add_permits(self.weight);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for a permit, and returns the result with the seconds that it took.
    async fn ask(limiter: &Arc<Limiter>, timeout: u64, is_stuck: bool) -> (Result<(), Denied>, u64) {
        let began = Instant::now();
        let permit = limiter.acquire(began + Duration::from_secs(timeout), || 1, |_| is_stuck).await;
        (permit.map(drop), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_deadline_sheds_those_with_little_more_time_and_spares_the_patient() {
        let limiter = Limiter::new(1);
        let held = limiter.try_acquire(1);
        let first = async {
            let result = ask(&limiter, 5, false).await;
            drop(held);
            result
        };
        let results = tokio::join!(first, ask(&limiter, 8, false), ask(&limiter, 60, false));
        assert_eq!(results, ((Err(Denied::Late), 5), (Err(Denied::Shed), 5), (Ok(()), 5)));
        assert_eq!(limiter.in_use(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_is_stuck_is_shed_as_a_whole() {
        let limiter = Limiter::new(1);
        let _held = limiter.try_acquire(1);
        let results = tokio::join!(ask(&limiter, 60, false), ask(&limiter, 60, true));
        assert_eq!(results, ((Err(Denied::Shed), 1), (Err(Denied::Shed), 1)));
    }
}
