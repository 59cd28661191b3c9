//! The circuit breaker: after too many failures, all attempts are refused for a while, then a few trials decide for
//! all.
//!
//! A plain value that takes `now` as an argument. Each attempt holds a permit that returns itself when dropped, so a
//! cancelled trial never blocks the next one. Outcomes from an earlier state of the breaker are ignored. (Nygard:
//! "Release It!", 2007, chapter 5.)

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cluster_types::Instant;

use crate::config::ConfigError;

/// Number of recent outcomes from which the failure rate is calculated.
const RATE_WINDOW: u32 = 20;

/// Checked settings of a [`CircuitBreaker`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BreakerConfig {
    failures: u32,
    failure_rate: f64,
    cool_down: Duration,
    cool_down_max: Duration,
    trials: u32,
}

impl BreakerConfig {
    /// The breaker opens after `failures` in a row, or when `failure_rate` (above 0, at most 1) of the last 20 attempts
    /// failed. It stays open for `cool_down`, which doubles up to `cool_down_max` while trials fail. When half open, it
    /// admits `trials` at a time.
    ///
    /// The rate counts only once there have been 20 attempts.
    ///
    /// # Errors
    /// Names the field whose value is not allowed.
    pub fn new(
        failures: u32,
        failure_rate: f64,
        cool_down: Duration,
        cool_down_max: Duration,
        trials: u32,
    ) -> Result<Self, ConfigError> {
        if failures == 0 {
            return Err(ConfigError::new("failures", failures, "it must be at least 1, or the breaker starts open"));
        }
        if !(failure_rate > 0.0 && failure_rate <= 1.0) {
            return Err(ConfigError::new("failure_rate", failure_rate, "it must be above 0 and at most 1"));
        }
        if cool_down.is_zero() {
            return Err(ConfigError::new(
                "cool_down",
                cool_down,
                "it must be above zero, or the breaker never stays open",
            ));
        }
        if cool_down_max < cool_down {
            return Err(ConfigError::new("cool_down_max", cool_down_max, "it must not be below cool_down"));
        }
        if cool_down_max > Duration::from_secs(24 * 60 * 60) {
            return Err(ConfigError::new("cool_down_max", cool_down_max, "it must be at most a day"));
        }
        if trials == 0 {
            return Err(ConfigError::new("trials", trials, "it must be at least 1, or it never closes again"));
        }
        Ok(Self { failures, failure_rate, cool_down, cool_down_max, trials })
    }

    /// Opens after five failures in a row or when half of the last 20 failed; cools down for 30 s, growing to 5 min;
    /// one trial.
    #[must_use]
    pub const fn dialling() -> Self {
        let (cool_down, cool_down_max) = (Duration::from_secs(30), Duration::from_secs(300));
        Self { failures: 5, failure_rate: 0.5, cool_down, cool_down_max, trials: 1 }
    }
}

/// How a breaker treats attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerState {
    /// Admits them.
    Closed,
    /// Refuses them.
    Open,
    /// Admits a few as trials.
    HalfOpen,
}

/// A change of state, for the owner to report as an event and a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transition {
    /// Before.
    pub from: BreakerState,
    /// After.
    pub to: BreakerState,
}

/// The breaker refused an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the circuit breaker is open")]
pub struct Refused {
    /// When to ask again; `None` if that depends on trials in progress.
    pub retry_at: Option<Instant>,
}

/// Permission for one attempt. Return it with the outcome. If it is dropped instead, the attempt does not count.
#[must_use = "dropping a permit releases its slot"]
pub struct Permit {
    generation: u64,
    /// Number of trials in progress; decremented when the permit of a trial is dropped.
    trial: Option<Arc<AtomicU32>>,
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("trial", &self.trial.is_some()).finish_non_exhaustive()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(trials) = &self.trial {
            trials.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded.
    Success,
    /// It failed.
    Failure,
}

#[derive(Debug)]
enum Phase {
    Closed { in_a_row: u32, last: Last },
    Open { until: Instant },
    HalfOpen { trials: Arc<AtomicU32> },
}

/// The last outcomes, one bit each; a set bit is a failure.
#[derive(Debug, Clone, Copy, Default)]
struct Last {
    bits: u32,
    count: u32,
}

impl Last {
    fn push(&mut self, outcome: Outcome) {
        const MASK: u32 = (1 << RATE_WINDOW) - 1;
        self.bits = ((self.bits << 1) | u32::from(outcome == Outcome::Failure)) & MASK;
        self.count = (self.count + 1).min(RATE_WINDOW);
    }

    /// The failure rate, once there are enough outcomes.
    fn rate(self) -> Option<f64> {
        (self.count == RATE_WINDOW).then(|| f64::from(self.bits.count_ones()) / f64::from(RATE_WINDOW))
    }
}

/// A circuit breaker for one operation that may fail.
///
/// ```
/// use cluster_failure::breaker::Outcome;
/// use cluster_failure::{BreakerConfig, BreakerState, CircuitBreaker};
/// use cluster_failure::types::Instant;
/// use std::time::Duration;
///
/// // Opens after two failures in a row, stays open for 10 s, then lets one trial through.
/// let config = BreakerConfig::new(2, 1.0, Duration::from_secs(10), Duration::from_secs(60), 1)?;
/// let mut breaker = CircuitBreaker::new(config);
/// let mut now = Instant::ORIGIN;
/// for _ in 0..2 {
///     let (permit, _) = breaker.permit(now);
///     breaker.handle_outcome(now, permit?, Outcome::Failure);
/// }
/// assert_eq!(breaker.state(), BreakerState::Open);
/// let (refused, _) = breaker.permit(now);
/// assert_eq!(refused.unwrap_err().retry_at, Some(now + Duration::from_secs(10)));
///
/// // It has cooled down. The first attempt is the trial, and its success closes the breaker.
/// now += Duration::from_secs(10);
/// let (trial, transition) = breaker.permit(now);
/// assert_eq!(transition.map(|change| change.to), Some(BreakerState::HalfOpen));
/// breaker.handle_outcome(now, trial?, Outcome::Success);
/// assert_eq!(breaker.state(), BreakerState::Closed);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct CircuitBreaker {
    config: BreakerConfig,
    phase: Phase,
    generation: u64,
    /// How long the breaker will stay open the next time.
    next_cool_down: Duration,
}

impl CircuitBreaker {
    /// A closed breaker.
    #[must_use]
    pub fn new(config: BreakerConfig) -> Self {
        Self { next_cool_down: config.cool_down, config, phase: closed(), generation: 0 }
    }

    /// The current state. A breaker that has cooled down stays open until the next call of [`permit`](Self::permit).
    #[must_use]
    pub const fn state(&self) -> BreakerState {
        match self.phase {
            Phase::Closed { .. } => BreakerState::Closed,
            Phase::Open { .. } => BreakerState::Open,
            Phase::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }

    /// When an open breaker admits a trial; `None` if it is not open.
    #[must_use]
    pub const fn retry_at(&self) -> Option<Instant> {
        match self.phase {
            Phase::Open { until } => Some(until),
            Phase::Closed { .. } | Phase::HalfOpen { .. } => None,
        }
    }

    /// Requests permission for one attempt. If that changed the breaker's state, the transition is returned as well.
    ///
    /// # Errors
    /// If the breaker is open, or half open with all its trials in progress.
    pub fn permit(&mut self, now: Instant) -> (Result<Permit, Refused>, Option<Transition>) {
        let mut transition = None;
        if self.retry_at().is_some_and(|until| now >= until) {
            transition = Some(self.enter(Phase::HalfOpen { trials: Arc::default() }));
        }
        let granted = match &self.phase {
            Phase::Closed { .. } => Ok(Permit { generation: self.generation, trial: None }),
            Phase::Open { until } => Err(Refused { retry_at: Some(*until) }),
            Phase::HalfOpen { trials } if trials.load(Ordering::Acquire) >= self.config.trials => {
                Err(Refused { retry_at: None })
            }
            Phase::HalfOpen { trials } => {
                trials.fetch_add(1, Ordering::AcqRel);
                Ok(Permit { generation: self.generation, trial: Some(Arc::clone(trials)) })
            }
        };
        (granted, transition)
    }

    /// An attempt ended. The outcome is ignored if the breaker has changed its state since the permit was given.
    pub fn handle_outcome(&mut self, now: Instant, permit: Permit, outcome: Outcome) -> Option<Transition> {
        if permit.generation != self.generation {
            return None;
        }
        drop(permit);
        match (&mut self.phase, outcome) {
            (Phase::Closed { in_a_row, last }, _) => {
                last.push(outcome);
                *in_a_row = if outcome == Outcome::Failure { *in_a_row + 1 } else { 0 };
                let too_many = *in_a_row >= self.config.failures;
                let too_often = last.rate().is_some_and(|rate| rate >= self.config.failure_rate);
                (too_many || (too_often && outcome == Outcome::Failure)).then(|| self.open(now))
            }
            (Phase::HalfOpen { .. }, Outcome::Failure) => Some(self.open(now)),
            (Phase::HalfOpen { .. }, Outcome::Success) => self.close(),
            // While open, the breaker gives no permits, so this cannot happen.
            (Phase::Open { .. }, _) => None,
        }
    }

    /// Closes the breaker at once, because the peer has proven that it works: by an inbound link, an `alive` claim or a
    /// new life.
    pub fn close(&mut self) -> Option<Transition> {
        self.next_cool_down = self.config.cool_down;
        if self.state() == BreakerState::Closed {
            self.phase = closed();
            return None;
        }
        Some(self.enter(closed()))
    }

    fn open(&mut self, now: Instant) -> Transition {
        let until = now + self.next_cool_down;
        self.next_cool_down = self.next_cool_down.saturating_mul(2).min(self.config.cool_down_max);
        self.enter(Phase::Open { until })
    }

    fn enter(&mut self, phase: Phase) -> Transition {
        let from = self.state();
        self.phase = phase;
        self.generation += 1;
        Transition { from, to: self.state() }
    }
}

const fn closed() -> Phase {
    Phase::Closed { in_a_row: 0, last: Last { bits: 0, count: 0 } }
}

#[cfg(test)]
mod tests;
