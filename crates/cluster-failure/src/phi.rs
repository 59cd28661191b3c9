//! Phi accrual (Hayashibara, Defago, Yared, Katayama: "The phi accrual failure detector", 2004). Instead of "dead or
//! alive", it says how improbable the current silence would be if the node were alive.
//!
//! `phi = -log10(P(a heartbeat is later than this))` under a normal distribution fitted to the last heartbeats. A
//! suspicion at phi 1 is wrong one time in ten, at phi 2 one time in a hundred.
//!
//! # Which "phi 8" this is
//! Thresholds of different systems are not comparable. Here phi 8 is the mean + 5.6 deviations of a normal
//! distribution, and the deviation is never taken to be less than a quarter of the mean: with steady heartbeats every
//! second, phi reaches 8 after 2.4 s of silence. Akka adds an acceptable pause to the mean and approximates the tail
//! with a logistic function. Cassandra uses an exponential distribution, whose phi 8 is 18.4 means. Do not copy a
//! threshold from another system.

use std::time::Duration;

use cluster_types::Instant;

use crate::arrival::{ArrivalWindow, WINDOW_MAX};
use crate::config::ConfigError;
use crate::detector::FailureDetector;
use crate::normal::tail_log10;

/// The phi accrual detector of one node. Each heartbeat and each query takes constant time and allocates nothing.
///
/// If the node can return after an outage, use [`ignoring_outages`](Self::ignoring_outages).
///
/// With steady heartbeats every second, phi reaches 8 after 2.4 s of silence. Thresholds from Akka or Cassandra are not
/// comparable.
///
/// ```
/// use cluster_failure::{FailureDetector, PhiAccrualDetector};
/// use cluster_failure::types::Instant;
/// use std::time::Duration;
///
/// // Overdue at phi 8. Learns from the last 100 heartbeats, and uses them once it has five.
/// let mut detector = PhiAccrualDetector::new(8.0, 100, 5)?.ignoring_outages();
/// let (mut now, second) = (Instant::ORIGIN, Duration::from_secs(1));
/// for _ in 0..20 {
///     now += second;
///     detector.handle_beat(now);
/// }
/// assert!(detector.phi(now + second) < 1.0, "the next beat is only just due");
/// assert!(detector.is_overdue(now + second * 3));
///
/// // No need to check this node before then.
/// assert!(!detector.is_overdue(detector.quiet_until()));
/// # Ok::<(), cluster_failure::ConfigError>(())
/// ```
#[derive(Debug, Clone)]
pub struct PhiAccrualDetector {
    threshold: f64,
    min_samples: usize,
    period: Duration,
    floor: DeviationFloor,
    window: ArrivalWindow,
    last_beat: Option<Instant>,
    last_heard: Instant,
    ignores_outages: bool,
}

/// Lower bound of the deviation: a node that was punctual a hundred times may still be late once.
#[derive(Debug, Clone, Copy, PartialEq)]
struct DeviationFloor {
    least: Duration,
    of_mean: f64,
}

impl PhiAccrualDetector {
    /// A detector that reports a node as overdue at `threshold`. It learns from the last `window` heartbeat intervals,
    /// and uses them once it has `min_samples`. Heartbeats are expected every second, unless
    /// [`with_period`](Self::with_period) says otherwise.
    ///
    /// Silence counts from [`Instant::ORIGIN`], so a detector that is created later needs
    /// [`started_at`](Self::started_at).
    ///
    /// # Errors
    /// If `threshold` is not a positive number, `window` is not 2 to 65,536, or `min_samples` is below 2 or above
    /// `window`.
    pub fn new(threshold: f64, window: usize, min_samples: usize) -> Result<Self, ConfigError> {
        if !(threshold.is_finite() && threshold > 0.0) {
            return Err(ConfigError::new("threshold", threshold, "it must be a positive number; 8 is customary"));
        }
        if !(2..=WINDOW_MAX).contains(&window) {
            return Err(ConfigError::new("window", window, "it must be 2 to 65536 beats: a deviation needs two"));
        }
        if !(2..=window).contains(&min_samples) {
            return Err(ConfigError::new("min_samples", min_samples, "it must be at least 2 and fit the window"));
        }
        Ok(Self {
            threshold,
            min_samples,
            period: Duration::from_secs(1),
            floor: DeviationFloor { least: Duration::from_millis(100), of_mean: 0.25 },
            window: ArrivalWindow::new(window),
            last_beat: None,
            last_heard: Instant::ORIGIN,
            ignores_outages: false,
        })
    }

    /// Expects a heartbeat every `period`.
    ///
    /// # Errors
    /// If `period` is zero.
    pub fn with_period(mut self, period: Duration) -> Result<Self, ConfigError> {
        if period.is_zero() {
            return Err(ConfigError::new("period", period, "it must be above zero: it is the time between heartbeats"));
        }
        self.set_period(period);
        Ok(self)
    }

    /// Measures the first silence from `now`, the time of creation.
    #[must_use]
    pub const fn started_at(mut self, now: Instant) -> Self {
        self.last_heard = now;
        self
    }

    /// Does not learn from an interval that is long enough for phi to reach the threshold. By default every interval
    /// is learnt unless it is [skipped](Self::skip_interval), so after a long outage a crash takes minutes to notice.
    ///
    /// Timings cannot tell a sender that has slowed down that much from one in a crash loop. So give the expected
    /// [period](Self::with_period), and call [`set_period`](Self::set_period) when it changes.
    #[must_use]
    pub const fn ignoring_outages(mut self) -> Self {
        self.ignores_outages = true;
        self
    }

    /// Sets the lower bound of the deviation: the larger of `least` and `of_mean` times the mean. Zero for both removes
    /// it.
    ///
    /// # Errors
    /// If `of_mean` is negative or not a finite number.
    pub fn with_deviation_floor(mut self, least: Duration, of_mean: f64) -> Result<Self, ConfigError> {
        if !(of_mean.is_finite() && of_mean >= 0.0) {
            return Err(ConfigError::new("of_mean", of_mean, "it must be a fraction of the mean, 0 or above"));
        }
        self.floor = DeviationFloor { least, of_mean };
        Ok(self)
    }

    /// Changes the heartbeat period. A new period discards what was learnt with the old one.
    pub fn set_period(&mut self, period: Duration) {
        if period != self.period && !period.is_zero() {
            self.period = period;
            self.window.clear();
            self.last_beat = None;
        }
    }

    /// Excludes the current interval from learning, because an outage fell into it or the observer itself was stopped.
    /// The next heartbeat starts a new interval.
    pub const fn skip_interval(&mut self) {
        self.last_beat = None;
    }

    /// The threshold.
    #[must_use]
    pub const fn threshold(&self) -> f64 {
        self.threshold
    }

    /// Time since any authenticated packet was received, or since the detector was created.
    #[must_use]
    pub const fn silence(&self, now: Instant) -> Duration {
        now.since(self.last_heard)
    }

    /// The suspicion level at `now`. It is always finite, and never decreases while the silence lasts.
    #[must_use]
    pub fn phi(&self, now: Instant) -> f64 {
        self.phi_after(now.since(self.last_heard))
    }

    /// The node is certainly not overdue before this time, so a caller that monitors many nodes need not check it
    /// earlier. A packet moves this time forward. A heartbeat can also move it back, as it changes the expected
    /// interval. With a threshold below 8, it is the time of the last packet.
    #[must_use]
    pub fn quiet_until(&self) -> Instant {
        let (mean, deviation) = self.expectation();
        let silence = if self.threshold >= CUSTOMARY { mean + CUSTOMARY_DEVIATIONS * deviation } else { 0.0 };
        // Every expectation fits into a `Duration`; a negative one counts as zero.
        self.last_heard + Duration::try_from_secs_f64(silence).unwrap_or_default()
    }

    fn phi_after(&self, silence: Duration) -> f64 {
        let (mean, deviation) = self.expectation();
        tail_log10((seconds(silence) - mean) / deviation)
    }

    /// The interval is judged, not the silence, because the first packet after an outage need not be a heartbeat.
    fn learns_from(&self, interval: Duration) -> bool {
        !self.ignores_outages || self.phi_after(interval) < self.threshold
    }

    /// Mean and deviation of the heartbeat interval, in seconds.
    fn expectation(&self) -> (f64, f64) {
        let period = seconds(self.period);
        if self.window.len() < self.min_samples {
            return (period, period * 0.5);
        }
        let mean = period + self.window.mean_us() * 1e-6;
        let floor = seconds(self.floor.least).max(self.floor.of_mean * mean);
        // A deviation of zero becomes a nanosecond, to avoid a division by zero.
        (mean, (self.window.deviation_us() * 1e-6).max(floor).max(1e-9))
    }
}

/// The customary threshold, and a number of deviations above the mean at which phi is certainly still below it: 5.6
/// deviations have a phi of 7.97.
const CUSTOMARY: f64 = 8.0;
const CUSTOMARY_DEVIATIONS: f64 = 5.6;

/// Converts by multiplication: `Duration::as_secs_f64` divides, which would take most of the time of a query.
fn seconds(span: Duration) -> f64 {
    span.as_secs() as f64 + f64::from(span.subsec_nanos()) * 1e-9
}

impl FailureDetector for PhiAccrualDetector {
    fn handle_beat(&mut self, now: Instant) {
        if self.last_beat.is_some_and(|last| now < last) {
            return;
        }
        if let Some(interval) = self.last_beat.map(|last| now.since(last)).filter(|it| self.learns_from(*it)) {
            let micros = |span: Duration| i64::try_from(span.as_micros()).unwrap_or(i64::MAX);
            self.window.push(micros(interval).saturating_sub(micros(self.period)));
        }
        self.last_beat = Some(now);
        self.handle_sign(now);
    }

    fn handle_sign(&mut self, now: Instant) {
        self.last_heard = self.last_heard.max(now);
    }

    fn skip_interval(&mut self) {
        Self::skip_interval(self);
    }

    fn silence(&self, now: Instant) -> Duration {
        Self::silence(self, now)
    }

    fn level(&self, now: Instant) -> f64 {
        self.phi(now)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.phi(now) >= self.threshold
    }
}

#[cfg(test)]
mod tests;
