//! Warnings that remote senders can cause, limited to one a second, so that a sender cannot fill this node's disk with
//! log lines.
//!
//! The caller logs in a closure, so that the line keeps its own target and fields. All warnings that go through one
//! [`RateLimitedLog`] share its limit. Those that are held back are only counted, and the next line gives their number.
//! No timer runs, so the count is never logged if no further warning comes.

use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);

/// Lets one warning a second through and counts the others.
#[derive(Debug, Default)]
pub(crate) struct RateLimitedLog {
    /// When the last warning was logged, and how many were suppressed since. Locked for one comparison.
    last: Mutex<(Option<Instant>, u64)>,
}

impl RateLimitedLog {
    /// Calls `emit` unless a warning was logged less than a second ago. It receives the number suppressed before
    /// it, if any.
    pub(crate) fn log(&self, emit: impl FnOnce(Option<u64>)) {
        let mut last = self.last.lock();
        let (at, held_back) = &mut *last;
        if at.is_some_and(|at| at.elapsed() < INTERVAL) {
            *held_back += 1;
            return;
        }
        *at = Some(Instant::now());
        let held_back = std::mem::take(held_back);
        drop(last);
        emit((held_back > 0).then_some(held_back));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_a_second_goes_through_and_the_others_are_counted() {
        let rate_limited_log = RateLimitedLog::default();
        let mut said = Vec::new();
        for _ in 0..5 {
            rate_limited_log.log(|held_back| said.push(held_back));
        }
        tokio::time::advance(INTERVAL).await;
        rate_limited_log.log(|held_back| said.push(held_back));
        assert_eq!(said, [None, Some(4)]);
    }
}
