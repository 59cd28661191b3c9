//! Counts the stops of a process, to compare them with the gaps that its node reports.

use cluster_failure::internal::GAP_MIN;
use cluster_manager::internal::engine::{HEARTBEAT, HEARTBEAT_AT_REST};
use std::time::Duration;

/// How often the loop of a process was held up: the certain and the possible number of times.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stops {
    pub(crate) since: Option<Duration>,
    pub(crate) certain: u64,
    pub(crate) possible: u64,
}

impl Stops {
    pub(crate) fn stop(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    /// Ends a stop. The last turn before the stop is known to within one heartbeat, and to within another one where
    /// turns are late. The part of a stop that a loop at rest would have slept through does not hold it up.
    pub(crate) fn resume(&mut self, now: Duration) {
        let Some(stopped) = self.since.take().map(|since| now.saturating_sub(since)) else { return };
        self.certain += u64::from(stopped + HEARTBEAT > GAP_MIN + HEARTBEAT_AT_REST);
        self.possible += u64::from(stopped + 2 * HEARTBEAT > GAP_MIN);
    }
}
