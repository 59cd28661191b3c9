//! One term of leadership, readable from any thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_failure::lease::Name;
use cluster_types::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;

/// The time for which this node leads a name; see [`Cluster::lead`](crate::Cluster::lead). Cheap to clone.
#[derive(Debug, Clone)]
pub struct Term(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: Name,
    token: u64,
    clock: Clock,
    /// Nanoseconds since [`Instant::ORIGIN`].
    until: AtomicU64,
    is_over: AtomicBool,
    stopping: CancellationToken,
    /// Whether the job ends by itself when it is asked to.
    is_graceful: AtomicBool,
}

impl Term {
    pub(super) fn new(name: Name, token: u64, clock: Clock) -> Self {
        let (until, is_over, stopping, is_graceful) = Default::default();
        Self(Arc::new(Shared { name, token, clock, until, is_over, stopping, is_graceful }))
    }

    /// The name that is led.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The fencing token: higher than that of every earlier term of this name, and below 2^53. Pass it with each write,
    /// and let the store refuse a token lower than the highest that it has seen.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token
    }

    /// Whether this node leads at this moment. If so, no other does. Once it is false, it stays so.
    ///
    /// Costs two atomic loads and reads the clock, which keeps running while the process is stopped or the machine is
    /// suspended. The process can still be paused between this check and what follows it: only the [token](Self::token)
    /// guards a write.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.left().is_zero()
    }

    /// How long the term stays valid if it is not renewed, and its job goes on.
    #[must_use]
    pub fn left(&self) -> Duration {
        let until = Instant::after_origin(Duration::from_nanos(self.0.until.load(Ordering::Acquire)));
        // After that load: a thread that is stopped between the two reads the later time.
        let left = until.since(self.0.clock.now());
        if left.is_zero() {
            // A renewal may be on its way from the loop, which must not revive the term.
            self.0.is_over.store(true, Ordering::SeqCst);
        }
        if self.is_over() { Duration::ZERO } else { left }
    }

    /// Completes when the job should end: the node shuts down, the roster changes, or the term is over.
    ///
    /// A job that has called this is left to finish, for as long as its term is valid. Any other is dropped at once.
    ///
    /// # Cancel safety
    /// Safe.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.0.is_graceful.store(true, Ordering::Release);
        self.0.stopping.clone().cancelled_owned()
    }

    /// Completes when the job must be dropped.
    pub(crate) async fn expelled(&self) {
        let mut is_asked = false;
        loop {
            let left = self.left();
            if left.is_zero() || (is_asked && !self.0.is_graceful.load(Ordering::Acquire)) {
                return;
            }
            tokio::select! {
                biased;
                () = self.0.stopping.cancelled(), if !is_asked => is_asked = true,
                () = tokio::time::sleep(left) => {}
            }
        }
    }

    pub(super) fn extend(&self, until: Instant) {
        self.0.until.store(u64::try_from(until.since_origin().as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }

    pub(super) fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::SeqCst)
    }

    pub(super) fn ask_to_stop(&self) {
        self.0.stopping.cancel();
    }

    pub(super) fn end(&self) {
        self.0.is_over.store(true, Ordering::SeqCst);
        self.ask_to_stop();
    }
}
