//! The node's standing, readable from any thread: the loop writes it, and reading it costs a few atomic loads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_gossip::MajorityStanding as Known;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, NodeId};
use tokio::sync::Notify;

use crate::engine::Engine;
use crate::machine::clock::Clock;

/// Whether a majority has answered a node recently. Only with a roster does that rule out that another has taken over. See
/// [`Cluster::standing`](crate::Cluster::standing).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "quorum", alias = "split brain")]
pub enum Standing {
    /// A majority has answered it recently: no node in good standing considers it failed.
    Good {
        /// How long the standing stays good even if nothing more is heard. It is normally renewed long before that.
        left: Duration,
        /// Changes each time good standing is regained. What was read in an earlier epoch may have been changed by a
        /// node that took over in between.
        epoch: u64,
    },
    /// Others report that they do not hear it.
    Suspected {
        /// The accusers.
        by: Vec<NodeId>,
    },
    /// Too few members answer it, or too many are missing: it may be isolated, or was until a moment ago.
    Isolated {
        /// How long it has not been in good standing.
        lasts: Duration,
    },
}

impl Standing {
    /// Whether the standing is good.
    #[must_use]
    pub const fn is_good(&self) -> bool {
        matches!(self, Self::Good { .. })
    }
}

/// Written by the loop, read by all threads.
#[derive(Debug)]
pub(crate) struct OwnStanding {
    clock: Clock,
    /// Whether the standing was ever read: until then, the loop sends no questions for it.
    is_wanted: AtomicBool,
    newly_wanted: Notify,
    /// Nanoseconds since [`Instant::ORIGIN`].
    good_until: AtomicU64,
    epoch: AtomicU64,
    /// The standing while it is not good.
    otherwise: Mutex<Known>,
}

impl OwnStanding {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            is_wanted: AtomicBool::new(false),
            newly_wanted: Notify::new(),
            good_until: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            otherwise: Mutex::new(Known::Isolated { since: Instant::START }),
        }
    }

    /// Waits for the first reader.
    pub(crate) async fn newly_wanted(&self) {
        self.newly_wanted.notified().await;
    }

    /// Takes over what the engine knows now.
    pub(crate) fn follow(&self, now: Instant, engine: &mut Engine) {
        if self.is_wanted.load(Ordering::Relaxed) {
            engine.keep_standing(now);
        }
        let (until, known) = match engine.standing(now) {
            Known::Good { until, epoch } => {
                // Written before the deadline it belongs to: a reader of the deadline finds this epoch or a later one,
                // which is as safe.
                self.epoch.store(epoch, Ordering::Relaxed);
                (nanos(until), None)
            }
            known => (0, Some(known)),
        };
        if let Some(known) = known {
            *self.otherwise.lock() = known;
        }
        self.good_until.store(until, Ordering::Release);
    }

    /// Whether the standing is good; `None` if it was never read.
    pub(crate) fn good_if_wanted(&self) -> Option<bool> {
        self.is_wanted.load(Ordering::Relaxed).then(|| self.read().is_good())
    }

    pub(crate) fn read(&self) -> Standing {
        if !self.is_wanted.load(Ordering::Relaxed) {
            self.is_wanted.store(true, Ordering::Relaxed);
            self.newly_wanted.notify_one();
        }
        let until = self.good_until.load(Ordering::Acquire);
        // After that load: a thread that is stopped between the two reads the later time.
        let now = self.clock.now();
        let left = until.saturating_sub(nanos(now));
        if left > 0 {
            return Standing::Good { left: Duration::from_nanos(left), epoch: self.epoch.load(Ordering::Relaxed) };
        }
        match &*self.otherwise.lock() {
            Known::Suspected { by } => Standing::Suspected { by: by.clone() },
            // The loop has not run since the good standing expired.
            _ if until > 0 => Standing::Isolated { lasts: Duration::from_nanos(nanos(now) - until) },
            Known::Isolated { since } => Standing::Isolated { lasts: now.since((*since).max(Instant::START)) },
            Known::Good { .. } => Standing::Isolated { lasts: Duration::ZERO },
        }
    }
}

fn nanos(at: Instant) -> u64 {
    u64::try_from(at.since_origin().as_nanos()).unwrap_or(u64::MAX)
}
