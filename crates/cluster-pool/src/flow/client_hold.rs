//! Holds back clients' calls while a node does not know its cluster yet.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Whether clients' calls wait. They wait for [`WAIT_MAX`](Self::WAIT_MAX) in all, from the first of them on.
#[derive(Debug, Default)]
pub struct ClientHold {
    is_on: AtomicBool,
    turned_off: Notify,
    ends: std::sync::OnceLock<Instant>,
}

impl ClientHold {
    /// A join takes a few round trips, and a node without seeds needs two comparisons, each within half a second.
    pub const WAIT_MAX: Duration = Duration::from_secs(2);

    /// Begins or ends the hold.
    pub fn set(&self, is_on: bool) {
        if self.is_on.swap(is_on, Ordering::AcqRel) && !is_on {
            self.turned_off.notify_waiters();
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Waits until the hold is over, or the call's deadline has passed.
    pub(crate) async fn wait(&self, deadline: Option<Instant>) {
        let ends = *self.ends.get_or_init(|| Instant::now() + Self::WAIT_MAX);
        let until = deadline.map_or(ends, |deadline| deadline.min(ends));
        let turned_off = self.turned_off.notified();
        if self.is_on() && Instant::now() < until {
            let _in_time = tokio::time::timeout_at(until, turned_off).await;
        }
    }
}
