//! The circuit breaker: after too many failures, all attempts are refused for a while, then a few trials decide for
//! all.
//!
//! A plain value that takes `now` as an argument. Each attempt holds a permit that returns itself when dropped, so a
//! cancelled trial never blocks the next one. Outcomes from an earlier state of the breaker are ignored. (Nygard:
//! "Release It!", 2007, chapter 5.)

pub(crate) mod circuit;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cluster_types::Instant;

use crate::config::ConfigError;
pub(crate) use circuit::CircuitBreaker;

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

#[cfg(test)]
mod tests;
