//! The arithmetic of request deadlines: from a timeout to a deadline, to milliseconds for the wire, and when a queued
//! request is no longer worth starting.
//!
//! A caller turns its timeout into a deadline with [`after`], and sends the time that is left as a `u32` of [`millis`],
//! because the clocks of two nodes cannot be compared. Both sides ask [`is_stale`] after a request has waited in a
//! queue.

use std::time::Duration;

use tokio::time::Instant;

/// The deadline for a timeout. It is limited to the 49 days that the wire can carry, so that no sum overflows.
pub(crate) fn after(now: Instant, timeout: Duration) -> Instant {
    now + timeout.min(Duration::from_millis(u64::from(u32::MAX)))
}

/// Whether a request that began to wait at `since` has used more than four fifths of the time that it had then. It is
/// refused as overloaded in that case: behind a queue that long, every reply would come too late.
///
/// The two sides need not agree on the fraction. `docs/dev/links.md` promises it, and `router/keyed_lane/reporter.rs`
/// computes the same one for replies by itself.
pub(crate) fn is_stale(since: Instant, now: Instant, deadline: Instant) -> bool {
    4 * deadline.saturating_duration_since(now) < now.saturating_duration_since(since)
}

/// Whether a deadline may have passed for a node that was told it, in whole milliseconds.
pub(crate) fn is_due(deadline: Instant) -> bool {
    Instant::now() + Duration::from_millis(1) >= deadline
}

/// The time that is left, for the wire. It is rounded down, so the receiver gets up to a millisecond less than the
/// caller has. It is at least 1 even if no time is left, because 0 means no deadline there, and the receiver would
/// take a request with an order key for a message.
pub(crate) fn millis(left: Duration) -> u32 {
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_shortened_to_49_days() {
        let (now, max, ms) = (Instant::now(), Duration::from_millis(u32::MAX.into()), Duration::from_millis(1));
        assert_eq!([max - ms, max + ms].map(|timeout| after(now, timeout) - now), [max - ms, max]);
    }
}
