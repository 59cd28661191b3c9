//! Deadlines from timeouts.

use std::time::Duration;

use tokio::time::Instant;

/// Limits every timeout to a day, so that no sum overflows.
pub(crate) fn after(now: Instant, timeout: Duration) -> Instant {
    now + timeout.min(Duration::from_secs(86_400))
}
