//! The arithmetic of request deadlines: from a timeout to a deadline, to milliseconds for the wire, and when a queued
//! request is no longer worth starting.

use std::time::Duration;

use tokio::time::Instant;

/// Limits every timeout to the 49 days that the wire can carry, so that no sum overflows.
pub(crate) fn after(now: Instant, timeout: Duration) -> Instant {
    now + timeout.min(Duration::from_millis(u64::from(u32::MAX)))
}

/// Whether a request has waited for four fifths of its time. Behind a queue that long, every reply would come too late.
pub(crate) fn is_stale(since: Instant, now: Instant, deadline: Instant) -> bool {
    4 * deadline.saturating_duration_since(now) < now.saturating_duration_since(since)
}

/// The time that is left, for the wire, where 0 stands for no deadline.
pub(crate) fn millis(left: Duration) -> u32 {
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
}
