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
    /// The end of the last certain gap. A stop that begins just then may continue it, because the loop has had no turn.
    gap_ended: Option<Duration>,
}

impl Stops {
    pub(crate) fn stop(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    /// Ends a stop. The last turn before the stop is known to within one heartbeat, and to within another one where
    /// turns are late. The part of a stop that a loop at rest would have slept through does not hold it up.
    pub(crate) fn resume(&mut self, now: Duration) {
        let Some(since) = self.since.take() else { return };
        let stopped = now.saturating_sub(since);
        if self.gap_ended == Some(since) {
            self.gap_ended = Some(now);
        } else if stopped + HEARTBEAT > GAP_MIN + HEARTBEAT_AT_REST {
            self.gap_ended = Some(now);
            self.certain += 1;
        }
        self.possible += u64::from(stopped + 2 * HEARTBEAT > GAP_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(stops_ms: &[(u64, u64)]) -> (u64, u64) {
        let mut stops = Stops::default();
        for (from, to) in stops_ms {
            stops.stop(Duration::from_millis(*from));
            stops.resume(Duration::from_millis(*to));
        }
        (stops.certain, stops.possible)
    }

    #[test]
    fn stops_without_a_turn_between_them_may_be_one_gap() {
        assert_eq!(gaps(&[(0, 5_000), (5_000, 10_000)]), (1, 2));
        assert_eq!(gaps(&[(0, 5_000), (5_000, 5_001), (5_001, 10_000)]).0, 1);
        assert_eq!(gaps(&[(0, 1), (1, 5_000)]).0, 1);
        assert_eq!(gaps(&[(0, 5_000), (6_000, 11_000)]), (2, 2));
    }
}
