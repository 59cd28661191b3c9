//! Holds back clients' calls while a node does not know its cluster yet.
//!
//! Operators' calls pass, because they may be what tells the node to join. Only a header marks them, and they share a
//! lane with other requests, so each call is held by itself, just before its handler is looked up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::ADMIN_HEADER;
use crate::handler::context::Context;

/// Whether clients' calls wait. They wait for [`WAIT_MAX`](Self::WAIT_MAX) in all, from the first of them on.
#[doc(hidden)]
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

    pub(super) fn applies_to(&self, context: &Context) -> bool {
        self.is_on.load(Ordering::Acquire)
            && context.link().is_some_and(|link| link.remote().client)
            && context.headers().get(ADMIN_HEADER).is_none()
    }

    /// Waits until the hold is over, or the call's deadline has passed.
    pub(super) async fn wait(&self, context: &Context) {
        let ends = *self.ends.get_or_init(|| Instant::now() + Self::WAIT_MAX);
        let until = context.deadline().map_or(ends, |deadline| deadline.min(ends));
        let turned_off = self.turned_off.notified();
        if self.is_on.load(Ordering::Acquire) && Instant::now() < until {
            let _in_time = tokio::time::timeout_at(until, turned_off).await;
        }
    }
}
