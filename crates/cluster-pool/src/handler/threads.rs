//! Keeps handlers that block or compute from taking every worker of their runtime.
//!
//! A runtime whose workers are all in long polls reads no socket and fires no timer. Yet handlers that compute should
//! use every core. So a channel starts about as many slow handlers at once as there are workers, and a poll that would
//! take the last worker first hands that worker's duties to a spare thread.
//!
//! Only starts are limited. A handler that has begun may hold what the others wait for, so it never waits for a permit.
//!
//! `placement` is the caller. Before each poll in a task, it asks [`Threads::must_leave_worker`]. If so, it makes the
//! poll through [`Threads::run`], and for a first poll it holds a [`Threads::permit`]. To *hand a worker over* is to
//! call tokio's `block_in_place`, which moves the worker's other tasks to another thread.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{block_in_place, unconstrained};

use crate::sync::gauge::Gauge;

/// A poll of this length is long. Handing a worker over costs about a fiftieth of it. A busy worker looks at sockets
/// and timers after 61 polls, which is soon enough if they are shorter.
pub(crate) const LONG_POLL: Duration = Duration::from_millis(2);

/// After so many handlers in a row have returned without a long poll, the next is expected to have none either. A
/// handler that still waits does not count, because it may block afterwards.
const QUICK_HANDLERS: u32 = 64;

/// Permits in addition to one for each worker. Without a spare handler that is running already, a core would idle from
/// the end of each poll until the next has a thread.
const SPARE_STARTS: usize = 1;

/// How far the permits may grow for each worker, if handlers call `block_in_place` themselves.
const STARTS_PER_WORKER_MAX: usize = 8;

/// The polls that may be long, and run on workers. Channels and nodes share a runtime, so they share this count. A
/// process with several runtimes counts them together, so each may hand a worker over, or add a permit, sooner than it
/// needs to.
static ON_WORKERS: Gauge = Gauge::new();

/// The threads that one channel's handlers have.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    /// How many handlers in a row have returned without a long poll. It begins at zero, so a new channel expects long
    /// polls.
    quick_handlers: AtomicU32,
    /// For first polls. At first, one for each worker and a spare.
    permits: OnceLock<Semaphore>,
    /// How far the permits have grown, for handlers that wait off the workers.
    permits_added: AtomicUsize,
}

impl Threads {
    pub(crate) fn expects_long_poll(&self) -> bool {
        self.quick_handlers.load(Ordering::Relaxed) < QUICK_HANDLERS
    }

    pub(crate) fn note_long_poll(&self) {
        self.quick_handlers.store(0, Ordering::Relaxed);
    }

    pub(crate) fn note_quick_handler(&self) {
        if self.expects_long_poll() {
            self.quick_handlers.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether the next poll should go through [`run`](Self::run). A single worker would be handed over for every poll.
    pub(crate) fn must_leave_worker(&self) -> bool {
        self.expects_long_poll() && Handle::current().metrics().num_workers() > 1
    }

    /// Waits until a handler may begin. The permit is for its first poll. The wait is exempt from tokio's cooperative
    /// budget, which could make a task yield without joining the semaphore's queue.
    pub(crate) async fn permit(&self) -> SemaphorePermit<'_> {
        unconstrained(self.permits().acquire()).await.expect("nobody closes it")
    }

    /// Makes a poll that may be long, and leaves a worker for other tasks.
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        let runtime = Handle::current().metrics();
        let on_worker = ON_WORKERS.raise(1);
        if ON_WORKERS.get() < runtime.num_workers() {
            return poll();
        }
        if has_idle_worker(&runtime) {
            // The count says that all workers are taken, yet one is idle. So some handlers have handed their workers
            // over themselves, and wait instead of computing. One more may start.
            self.add_permit(runtime.num_workers());
            return poll();
        }
        drop(on_worker);
        // `block_on` gives the handler a cooperative budget, without which one that is always ready would never yield.
        block_in_place(|| Handle::current().block_on(async { poll() }))
    }

    fn permits(&self) -> &Semaphore {
        self.permits.get_or_init(|| Semaphore::new(Handle::current().metrics().num_workers() + SPARE_STARTS))
    }

    /// Lets one more handler begin at once, up to the limit. Permits are never taken away again.
    fn add_permit(&self, workers: usize) {
        let one_more = |added| (workers + added < workers * STARTS_PER_WORKER_MAX).then_some(added + 1);
        if self.permits_added.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok() {
            self.permits().add_permits(1);
        }
    }
}

fn has_idle_worker(runtime: &RuntimeMetrics) -> bool {
    // tokio counts both parking and unparking, so an odd count means parked.
    let is_parked = |worker| runtime.worker_park_unpark_count(worker) % 2 == 1;
    (0..runtime.num_workers()).any(is_parked)
}
