//! How long a request may wait.
//!
//! It is refused at the *door* if it has not begun within its patience. Once the store has worked for it, or it has waited for its
//! turn, it is *admitted*: it goes first, and may take most of its caller's time. Otherwise an overloaded store would do only first
//! halves.

use std::time::Duration;

use cluster_manager::Context;
use tokio::time::Instant;

use super::byte_budget::{Kind, Priority};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadlines {
    pub(crate) until: Instant,
    /// Leaves a quarter of the caller's time for the commit and the answer.
    pub(crate) latest: Instant,
    is_admitted: bool,
}

impl Deadlines {
    pub(crate) fn new(now: Instant, patience_ms: u64) -> Self {
        let until = now + Duration::from_millis(patience_ms.min(u32::MAX.into()));
        let deadline = Context::current().and_then(|context| context.deadline()).unwrap_or(now);
        Self { until, latest: until.max(now + deadline.saturating_duration_since(now) / 4 * 3), is_admitted: false }
    }

    pub(crate) const fn admit(&mut self) {
        self.is_admitted = true;
    }

    pub(crate) const fn priority(self) -> Priority {
        // Above every message, whose rank is its time.
        let (rank, until) = if self.is_admitted { (u64::MAX, self.latest) } else { (u64::MAX - 1, self.until) };
        Priority { kind: Kind::Request, rank, until: Some(until) }
    }
}
