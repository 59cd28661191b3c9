//! Keeps handlers that block or compute from taking every worker of their runtime.
//!
//! A runtime whose workers are all in long polls reads no socket and fires no timer. Yet handlers that compute should use
//! every core. So a channel runs about as many long polls at once as there are workers, and one that would take the last
//! worker first hands that worker's duties to a spare thread.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{block_in_place, unconstrained};

use crate::gauge::Gauge;

/// Handing a worker over costs about a fiftieth of this. A busy worker looks at sockets and timers after 61 polls, which
/// is soon enough if they are shorter.
const LONG_POLL: Duration = Duration::from_millis(2);

/// After so many short polls in a row, the next is expected to be short too.
const SHORT_POLLS: u32 = 64;

/// Without one that is running already, a core would idle from the end of each poll until the next has a thread.
const SPARE_POLLS: usize = 1;

/// The limit for handlers that call `block_in_place` themselves.
const POLLS_PER_WORKER_MAX: usize = 8;

/// The polls that may be long, and run on workers. Channels and nodes share a runtime, so they share this count.
static ON_WORKERS: Gauge = Gauge::new();

/// The threads that one channel's handlers have.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    short_polls: AtomicU32,
    /// At first, one for each worker and a spare.
    permits: OnceLock<Semaphore>,
    permits_added: AtomicUsize,
}

/// The right to make one poll that may be long.
pub(super) struct Thread<'a> {
    threads: &'a Threads,
    _permit: SemaphorePermit<'a>,
    runtime: RuntimeMetrics,
}

impl Threads {
    pub(super) fn expects_long_poll(&self) -> bool {
        self.short_polls.load(Ordering::Relaxed) < SHORT_POLLS
    }

    pub(super) fn note_poll(&self, took: Duration) {
        if took >= LONG_POLL {
            self.short_polls.store(0, Ordering::Relaxed);
        } else if self.expects_long_poll() {
            self.short_polls.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until a handler may be polled. `None` if the poll needs no care.
    pub(super) async fn take(&self) -> Option<Thread<'_>> {
        let runtime = self.expects_long_poll().then(|| Handle::current().metrics())?;
        let permits = self.permits.get_or_init(|| Semaphore::new(runtime.num_workers() + SPARE_POLLS));
        let _permit = unconstrained(permits.acquire()).await.expect("nobody closes it");
        Some(Thread { threads: self, _permit, runtime })
    }

    fn add_permit(&self, workers: usize) {
        let one_more = |added| (workers + added < workers * POLLS_PER_WORKER_MAX).then_some(added + 1);
        if self.permits_added.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok() {
            self.permits.get().inspect(|permits| permits.add_permits(1));
        }
    }
}

impl Thread<'_> {
    /// The runtime must have several workers.
    pub(super) fn run<T>(self, poll: impl FnOnce() -> T) -> T {
        let on_worker = ON_WORKERS.raise(1);
        if ON_WORKERS.get() < self.runtime.num_workers() {
            return poll();
        }
        if self.has_idle_worker() {
            // So the others have handed their workers over themselves, and wait instead of computing.
            self.threads.add_permit(self.runtime.num_workers());
            return poll();
        }
        drop(on_worker);
        // Without `block_on`, the handler would have no budget, and one that is always ready would never yield.
        block_in_place(|| Handle::current().block_on(async { poll() }))
    }

    fn has_idle_worker(&self) -> bool {
        let is_parked = |worker| self.runtime.worker_park_unpark_count(worker) % 2 == 1;
        (0..self.runtime.num_workers()).any(is_parked)
    }
}
