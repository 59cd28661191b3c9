//! The gap rule: a loop that did not run for a while must not blame other nodes for its own absence.
//!
//! A process that was stopped, starved of CPU time or frozen with its machine wakes up to find every timer overdue. The
//! time it was away counts against no one: open probe rounds and other deadlines are extended by the gap.

use std::time::Duration;

use cluster_types::Instant;

/// Longest time between two iterations of the loop that is still ordinary scheduling. Idle time ends 100 ms before
/// an iteration is due, so at this limit it is 150 ms late.
pub const GAP_MIN: Duration = Duration::from_millis(250);

/// Tracks the iterations of one loop.
///
/// ```
/// use cluster_failure::internal::GapRule;
/// use cluster_failure::types::Instant;
/// use std::time::Duration;
///
/// let mut rule = GapRule::new(Instant::ORIGIN);
/// let mut deadline = Instant::after_origin(Duration::from_secs(1));
///
/// // The process was stopped for three seconds, so the deadline for an answer moves by as much.
/// let now = Instant::after_origin(Duration::from_secs(3));
/// if let Some(gap) = rule.note_turn(now) {
///     deadline += gap;
/// }
/// assert_eq!(deadline, now + Duration::from_secs(1));
/// ```
#[derive(Debug, Clone, Copy)]
pub struct GapRule {
    last_turn: Instant,
}

impl GapRule {
    /// Starts tracking at `now`.
    #[must_use]
    pub const fn new(now: Instant) -> Self {
        Self { last_turn: now }
    }

    /// Records that nothing was due until `now`, so the loop had no reason to run.
    pub fn note_idle(&mut self, now: Instant) {
        self.last_turn = self.last_turn.max(now);
    }

    /// An iteration begins. Returns the time since the last one if it is more than [`GAP_MIN`].
    pub fn note_turn(&mut self, now: Instant) -> Option<Duration> {
        let gap = now.since(self.last_turn);
        self.last_turn = self.last_turn.max(now);
        (gap > GAP_MIN).then_some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    #[test]
    fn only_a_span_above_the_limit_is_a_gap() {
        let mut rule = GapRule::new(at(0));
        assert_eq!(rule.note_turn(at(250)), None);
        assert_eq!(rule.note_turn(at(501)), Some(Duration::from_millis(251)));
        assert_eq!(rule.note_turn(at(502)), None);
    }

    #[test]
    fn time_that_goes_backwards_changes_nothing() {
        let mut rule = GapRule::new(at(1_000));
        assert_eq!(rule.note_turn(at(0)), None);
        assert_eq!(rule.note_turn(at(1_100)), None);
    }

    #[test]
    fn a_loop_that_had_nothing_to_do_has_no_gap() {
        let mut rule = GapRule::new(at(0));
        rule.note_idle(at(5_000));
        assert_eq!(rule.note_turn(at(5_200)), None);
        rule.note_idle(at(1_000));
        assert_eq!(rule.note_turn(at(5_460)), Some(Duration::from_millis(260)), "idle time only moves forward");
    }
}
