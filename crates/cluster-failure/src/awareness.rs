//! Local health: how much a node trusts its own judgement.
//!
//! A node that is short of CPU time sees all others as slow. Lifeguard (Dadgar, Phillips, Currey: "Lifeguard: Local
//! Health Awareness for More Accurate Failure Detection", 2018) keeps a score that rises with signs of local trouble,
//! and stretches the node's own timeouts by `score + 1`.

use std::time::Duration;

/// The worst score, S = 8 in the Lifeguard paper: timeouts grow at most ninefold.
pub(crate) const SCORE_MAX: u8 = 8;

/// The local health score, from 0 (healthy) to 8.
///
/// ```
/// use cluster_failure::LocalHealth;
/// use std::time::Duration;
///
/// let timeout = Duration::from_millis(200);
/// let mut health = LocalHealth::default();
/// assert_eq!(health.stretch(timeout), timeout);
///
/// // A probe failed, and two of the helpers did not answer either: the problem may be on this side.
/// health.note_missed_nacks(2);
/// assert_eq!(health.stretch(timeout), timeout * 3);
///
/// health.note_success();
/// assert_eq!(health.score(), 1);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocalHealth(u8);

impl LocalHealth {
    /// The score, from 0 (healthy) to 8.
    #[must_use]
    pub const fn score(self) -> u8 {
        self.0
    }

    /// A probe was answered in time: lowers the score by one.
    pub const fn note_success(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// A probe failed, and `missing` of the helpers did not even send a nack: raises the score by that number. If all
    /// helpers answered, the failure says nothing about this node, and the score stays.
    pub fn note_missed_nacks(&mut self, missing: usize) {
        let missing = u8::try_from(missing).unwrap_or(SCORE_MAX);
        self.0 = self.0.saturating_add(missing).min(SCORE_MAX);
    }

    /// This node had to refute a suspicion about itself: raises the score by one.
    pub const fn note_refuted_self(&mut self) {
        self.note_late();
    }

    /// This node's event loop was delayed, or a timer fired late: raises the score by one.
    pub const fn note_late(&mut self) {
        if self.0 < SCORE_MAX {
            self.0 += 1;
        }
    }

    /// This node's scheduler lagged by `lag`: raises the score by one for each full `tolerated` in it.
    pub fn note_lag(&mut self, lag: Duration, tolerated: Duration) {
        let steps = lag.as_nanos().checked_div(tolerated.as_nanos()).unwrap_or(0);
        self.note_missed_nacks(usize::try_from(steps).unwrap_or(usize::MAX));
    }

    /// The timeout multiplied by `score + 1`.
    #[must_use]
    pub fn stretch(self, timeout: Duration) -> Duration {
        timeout.saturating_mul(u32::from(self.0) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_stays_between_0_and_8() {
        let mut health = LocalHealth::default();
        health.note_success();
        assert_eq!(health.score(), 0);
        health.note_missed_nacks(3);
        health.note_refuted_self();
        health.note_late();
        assert_eq!(health.score(), 5);
        health.note_missed_nacks(usize::MAX);
        assert_eq!(health.score(), 8);
        health.note_late();
        assert_eq!(health.score(), 8);
        health.note_success();
        assert_eq!(health.score(), 7);
        health.note_missed_nacks(0);
        assert_eq!(health.score(), 7, "a failure that all helpers confirm is not ours");
    }

    #[test]
    fn lag_counts_in_whole_steps_of_what_is_tolerated() {
        let ms = Duration::from_millis;
        let score_after = |lag, tolerated| {
            let mut health = LocalHealth::default();
            health.note_lag(lag, tolerated);
            health.score()
        };
        assert_eq!(score_after(ms(99), ms(100)), 0);
        assert_eq!(score_after(ms(100), ms(100)), 1);
        assert_eq!(score_after(ms(350), ms(100)), 3);
        assert_eq!(score_after(Duration::MAX, ms(1)), SCORE_MAX);
        assert_eq!(score_after(ms(350), Duration::ZERO), 0, "nothing is tolerated means nothing is measured");
    }

    #[test]
    fn time_outs_stretch_by_score_plus_one() {
        let mut health = LocalHealth::default();
        let base = Duration::from_millis(500);
        assert_eq!(health.stretch(base), base);
        health.note_missed_nacks(8);
        assert_eq!(health.stretch(base), Duration::from_millis(4_500));
        assert_eq!(health.stretch(Duration::MAX), Duration::MAX);
    }
}
