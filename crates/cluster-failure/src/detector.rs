//! The interface of failure detectors: their inputs and their answers. A detector only provides evidence; the verdict
//! comes from [`PauseBudget`](crate::PauseBudget).

use std::fmt;
use std::time::Duration;

use cluster_types::Instant;

use crate::config::ConfigError;

/// Monitors one node.
///
/// ```
/// use cluster_failure::{FailureDetector, FixedTimeout, PhiAccrualDetector};
/// use cluster_failure::types::Instant;
/// use std::time::Duration;
///
/// // Two detectors monitor the same node, which sends a heartbeat every second.
/// let mut now = Instant::ORIGIN;
/// let fixed = FixedTimeout::new(Duration::from_secs(5), now)?;
/// let phi = PhiAccrualDetector::new(8.0, 100, 5)?.started_at(now);
/// let mut detectors: [Box<dyn FailureDetector>; 2] = [Box::new(fixed), Box::new(phi)];
/// for _ in 0..10 {
///     now += Duration::from_secs(1);
///     detectors.iter_mut().for_each(|detector| detector.handle_beat(now));
/// }
///
/// // Three seconds of silence: too long for the interval that phi has learnt, but not for a fixed timeout of five.
/// now += Duration::from_secs(3);
/// assert_eq!(detectors.map(|detector| detector.is_overdue(now)), [false, true]);
/// # Ok::<(), cluster_failure::ConfigError>(())
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait FailureDetector: fmt::Debug + Send {
    /// A scheduled heartbeat arrived. The detector learns the expected interval from it. A time before the last
    /// heartbeat is ignored.
    fn handle_beat(&mut self, now: Instant);
    /// Any other authenticated packet arrived. It proves that the node is alive, but says nothing about the heartbeat
    /// interval.
    fn handle_sign(&mut self, now: Instant);
    /// Excludes the current interval from learning, because an outage fell into it or the observer itself was stopped.
    fn skip_interval(&mut self);
    /// Time since anything was received, or since the detector was created.
    fn silence(&self, now: Instant) -> Duration;
    /// How suspicious the silence is, from 0 up. [`is_overdue`](Self::is_overdue) compares this level with the
    /// threshold.
    fn level(&self, now: Instant) -> f64;
    /// Whether the silence has reached the threshold.
    fn is_overdue(&self, now: Instant) -> bool;
}

/// Overdue after a fixed time without a packet: a simple detector to compare others with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FixedTimeout {
    timeout: Duration,
    last_heard: Instant,
}

impl FixedTimeout {
    /// Starts monitoring at `now`.
    ///
    /// # Errors
    /// If the timeout is zero, as every node would be overdue at once.
    pub fn new(timeout: Duration, now: Instant) -> Result<Self, ConfigError> {
        if timeout.is_zero() {
            return Err(ConfigError::new(
                "timeout",
                timeout,
                "it must be above zero, or every peer is overdue immediately",
            ));
        }
        Ok(Self { timeout, last_heard: now })
    }
}

impl FailureDetector for FixedTimeout {
    fn handle_beat(&mut self, now: Instant) {
        self.handle_sign(now);
    }

    fn handle_sign(&mut self, now: Instant) {
        self.last_heard = self.last_heard.max(now);
    }

    /// Does nothing, as this detector learns no interval.
    fn skip_interval(&mut self) {}

    fn silence(&self, now: Instant) -> Duration {
        now.since(self.last_heard)
    }

    /// Silence as a multiple of the timeout: 1 is the threshold.
    fn level(&self, now: Instant) -> f64 {
        self.silence(now).as_secs_f64() / self.timeout.as_secs_f64()
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.silence(now) >= self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    #[test]
    fn a_fixed_timeout_is_overdue_exactly_at_its_span() {
        let mut detector = FixedTimeout::new(Duration::from_secs(2), at(500)).unwrap();
        assert!(!detector.is_overdue(at(2_499)));
        assert!(detector.is_overdue(at(2_500)));
        assert!((detector.level(at(1_500)) - 0.5).abs() < 1e-12);
        detector.handle_beat(at(3_000));
        detector.handle_sign(at(1_000));
        assert!(!detector.is_overdue(at(4_999)), "time that goes backwards changes nothing");
        detector.handle_sign(at(5_000));
        assert!(!detector.is_overdue(at(6_999)));
    }

    #[test]
    fn a_timeout_of_zero_is_refused() {
        assert_eq!(FixedTimeout::new(Duration::ZERO, at(0)).unwrap_err().field, "timeout");
    }
}
