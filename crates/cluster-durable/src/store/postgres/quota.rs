//! Limits the connections of this process with semaphores.
//!
//! If the server refuses another connection, its permit is withheld for a while, and calls wait for those that are
//! open. The last permit is never withheld. A bulkhead keeps one connection for heartbeats, since a node whose
//! heartbeats are late loses its shards.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::sync::lock;

pub(super) const CONNECTIONS: usize = 4;

/// After this time, a connection that was refused is tried again.
const PAUSE: Duration = Duration::from_secs(10);

pub(super) struct Quota {
    permits: Semaphore,
    /// All calls but heartbeats take one of these first. Once there are heartbeats, that leaves them a connection.
    ordinary: Semaphore,
    has_heartbeats: AtomicBool,
    /// When each permit that is withheld comes back.
    withheld: Mutex<VecDeque<Instant>>,
}

impl Quota {
    pub(super) const fn new() -> Self {
        Self {
            permits: Semaphore::const_new(CONNECTIONS),
            ordinary: Semaphore::const_new(CONNECTIONS),
            has_heartbeats: AtomicBool::new(false),
            withheld: Mutex::new(VecDeque::new()),
        }
    }

    pub(super) async fn admit_ordinary_call(&self) -> SemaphorePermit<'_> {
        self.ordinary.acquire().await.expect("nobody closes it")
    }

    /// Takes one permit from the ordinary calls for good. If all are in use, the next heartbeat tries again.
    pub(super) fn reserve_for_heartbeats(&self) {
        if !self.has_heartbeats.load(Ordering::Relaxed) && self.ordinary.forget_permits(1) == 1 {
            self.has_heartbeats.store(true, Ordering::Relaxed);
        }
    }

    pub(super) async fn acquire(&self) -> SemaphorePermit<'_> {
        self.restore();
        self.permits.acquire().await.expect("nobody closes it")
    }

    fn restore(&self) {
        let mut withheld = lock(&self.withheld);
        let count = withheld.partition_point(|until| *until <= Instant::now());
        self.permits.add_permits(withheld.drain(..count).count());
    }

    /// Takes a permit out of use for a while. Returns false for the last permit, which stays in use.
    pub(super) fn withhold(&self, permit: SemaphorePermit<'_>) -> bool {
        let mut withheld = lock(&self.withheld);
        if withheld.len() + 1 == CONNECTIONS {
            return false;
        }
        permit.forget();
        withheld.push_back(Instant::now() + PAUSE);
        true
    }

    /// What slows the store down, in words for the node's health report.
    pub(super) fn hindrance(&self) -> Option<String> {
        let granted = CONNECTIONS - lock(&self.withheld).len();
        (granted < CONNECTIONS).then(|| {
            format!(
                "it grants only {granted} of {CONNECTIONS} connections, so calls wait for each other: raise its limit"
            )
        })
    }
}
