//! Keeps one of the pool's connections for heartbeats, since a node whose heartbeats are late loses its shards.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::pool::CONNECTIONS;

pub(super) struct Bulkhead {
    /// All calls but heartbeats take one of these first. Once there are heartbeats, that leaves them a connection.
    ordinary: Semaphore,
    has_heartbeats: AtomicBool,
}

impl Bulkhead {
    pub(super) const fn new() -> Self {
        Self { ordinary: Semaphore::const_new(CONNECTIONS), has_heartbeats: AtomicBool::new(false) }
    }

    pub(super) async fn admit_ordinary_call(&self) -> SemaphorePermit<'_> {
        self.ordinary.acquire().await.expect("nobody closes it")
    }

    pub(super) fn ordinary_calls_max(&self) -> usize {
        CONNECTIONS - usize::from(self.has_heartbeats.load(Ordering::Relaxed))
    }

    /// Takes one permit from the ordinary calls for good. If all are in use, the next heartbeat tries again.
    pub(super) fn reserve_for_heartbeats(&self) {
        if !self.has_heartbeats.load(Ordering::Relaxed) && self.ordinary.forget_permits(1) == 1 {
            self.has_heartbeats.store(true, Ordering::Relaxed);
        }
    }
}
