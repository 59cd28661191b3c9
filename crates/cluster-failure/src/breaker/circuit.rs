//! The state machine of the breaker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cluster_types::Instant;

use super::{BreakerConfig, BreakerState, Outcome, Permit, Refused, Transition};

/// Number of recent outcomes from which the failure rate is calculated.
const RATE_WINDOW: u32 = 20;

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
/// use cluster_failure::breaker::{BreakerConfig, BreakerState, Outcome};
/// use cluster_failure::types::Instant;
/// use cluster_failure::CircuitBreaker;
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
    pub(super) generation: u64,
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
