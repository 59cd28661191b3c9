//! Back-off: how long to wait before the next attempt. Exponential, capped, with jitter from a seeded generator, and
//! reset by a proven success.
//!
//! Full and equal jitter are as in Brooker, "Exponential Backoff And Jitter" (2015). Full jitter spreads many clients
//! best; equal jitter guarantees half of the nominal delay.

use std::time::Duration;

use cluster_types::{Instant, Rng, Seed};

use crate::config::ConfigError;

/// How the actual delay is drawn from the nominal one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jitter {
    /// Uniform in [0, nominal].
    Full,
    /// Uniform in [nominal / 2, nominal].
    Equal,
    /// Uniform in [nominal, 1.5 nominal): never shorter than the nominal delay. For retries.
    Additive,
}

/// Checked settings of a [`Backoff`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackoffConfig {
    initial: Duration,
    max: Duration,
    jitter: Jitter,
}

impl BackoffConfig {
    /// `initial` is the first nominal delay; it doubles after each failure, up to `max`.
    ///
    /// With [`Jitter::Additive`], a delay can exceed `max` by half.
    ///
    /// # Errors
    /// If `initial` is zero (doubling it changes nothing), or `max` is below `initial` or above a day.
    pub fn new(initial: Duration, max: Duration, jitter: Jitter) -> Result<Self, ConfigError> {
        if initial.is_zero() {
            return Err(ConfigError::new("initial", initial, "it must be above zero, since doubling zero stays zero"));
        }
        if max < initial {
            return Err(ConfigError::new("max", max, "it must not be below initial"));
        }
        if max > Duration::from_secs(24 * 60 * 60) {
            return Err(ConfigError::new("max", max, "it must be at most a day"));
        }
        Ok(Self { initial, max, jitter })
    }

    /// 100 ms to 30 s with equal jitter: reconnecting to a peer.
    #[must_use]
    pub const fn reconnect() -> Self {
        Self { initial: Duration::from_millis(100), max: Duration::from_secs(30), jitter: Jitter::Equal }
    }

    /// 100 ms to 2 s with equal jitter: joining through seeds while a cluster starts up.
    #[must_use]
    pub const fn join() -> Self {
        Self { initial: Duration::from_millis(100), max: Duration::from_secs(2), jitter: Jitter::Equal }
    }

    /// 100 ms to 3 s with equal jitter: re-establishing links to members, including failed ones.
    #[must_use]
    pub const fn heal() -> Self {
        Self { initial: Duration::from_millis(100), max: Duration::from_secs(3), jitter: Jitter::Equal }
    }
}

/// The state of one back-off: the number of failures so far and the time of the next attempt.
///
/// ```
/// use cluster_failure::{Backoff, BackoffConfig, Jitter};
/// use cluster_failure::types::{Instant, Seed};
/// use std::time::Duration;
///
/// // 100 ms, doubling up to 1 s. Equal jitter draws each delay between half of the nominal value and all of it.
/// let ms = Duration::from_millis;
/// let config = BackoffConfig::new(ms(100), ms(1_000), Jitter::Equal)?;
/// let mut backoff = Backoff::new(config, Seed::new(7).derive("reconnect", 1));
///
/// let now = Instant::ORIGIN;
/// let first = backoff.note_failure(now);
/// assert!(first >= ms(50) && first <= ms(100));
/// let second = backoff.note_failure(now + first);
/// assert!(second >= ms(100) && second <= ms(200));
/// assert_eq!(backoff.ready_at(), now + first + second);
///
/// // The peer has answered: the next attempt may start at once.
/// backoff.reset();
/// assert_eq!((backoff.failures(), backoff.ready_at()), (0, Instant::ORIGIN));
/// # Ok::<(), cluster_failure::ConfigError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Backoff {
    config: BackoffConfig,
    draws: Rng,
    failures: u32,
    ready_at: Instant,
}

impl Backoff {
    /// Ready at once. Two back-offs with the same seed draw the same jitter, so derive each seed from its purpose.
    #[must_use]
    pub const fn new(config: BackoffConfig, seed: Seed) -> Self {
        Self { config, draws: seed.stream(), failures: 0, ready_at: Instant::ORIGIN }
    }

    /// An attempt failed. The next one may start after the returned delay.
    pub fn note_failure(&mut self, now: Instant) -> Duration {
        let delay = self.jittered(self.nominal());
        self.failures = self.failures.saturating_add(1);
        self.ready_at = now + delay;
        delay
    }

    /// An attempt succeeded, which must be proven (a connection alone is not enough). Starts over.
    pub const fn reset(&mut self) {
        self.failures = 0;
        self.ready_at = Instant::ORIGIN;
    }

    /// Failures since the last success.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// When the next attempt may start.
    #[must_use]
    pub const fn ready_at(&self) -> Instant {
        self.ready_at
    }

    fn nominal(&self) -> Duration {
        Doubling::new(self.config.initial, self.config.max).nth(self.failures)
    }

    fn jittered(&mut self, nominal: Duration) -> Duration {
        let part = self.draws.fraction();
        match self.config.jitter {
            Jitter::Full => nominal.mul_f64(part),
            Jitter::Equal => nominal.mul_f64(0.5 + part / 2.0),
            Jitter::Additive => nominal.mul_f64(1.0 + part / 2.0),
        }
    }
}

/// The nominal delays of a [`Backoff`], for the sibling crates' pauses that have no jitter, or one of their own.
#[derive(Debug, Clone, Copy)]
pub struct Doubling {
    initial: Duration,
    max: Duration,
}

impl Doubling {
    /// No delay exceeds `max`, even if `initial` does.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max }
    }

    /// The delay after this many doublings.
    #[must_use]
    pub fn nth(self, doublings: u32) -> Duration {
        let factor = 1u32.checked_shl(doublings).unwrap_or(u32::MAX);
        self.initial.saturating_mul(factor).min(self.max)
    }

    /// The delay that follows `previous`. The initial one follows zero.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.initial).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn counting_the_doublings_and_following_the_last_delay_agree() {
        let doubling = Doubling::new(ms(100), ms(500));
        assert_eq!([0, 1, 2, 3, 40].map(|count| doubling.nth(count)), [100, 200, 400, 500, 500].map(ms));
        assert_eq!([0, 100, 200, 400, 500].map(|last| doubling.after(ms(last))), [100, 200, 400, 500, 500].map(ms));
    }

    fn delays(jitter: Jitter, seed: u64, n: usize) -> Vec<Duration> {
        let config = BackoffConfig::new(ms(100), ms(1_000), jitter).unwrap();
        let mut backoff = Backoff::new(config, Seed::new(seed));
        (0..n).map(|_| backoff.note_failure(Instant::ORIGIN)).collect()
    }

    #[test]
    fn absurd_parameters_are_refused_by_name() {
        let new = |initial, max| BackoffConfig::new(ms(initial), ms(max), Jitter::Full).map_err(|e| e.field);
        assert_eq!(new(0, 10), Err("initial"));
        assert_eq!(new(10, 9), Err("max"));
        assert!(new(10, 10).is_ok());
    }

    #[test]
    fn success_starts_over_and_the_next_attempt_has_a_time() {
        let mut backoff = Backoff::new(BackoffConfig::reconnect(), Seed::new(1));
        assert_eq!(backoff.ready_at(), Instant::ORIGIN);
        let now = Instant::after_origin(ms(5_000));
        let first = backoff.note_failure(now);
        assert_eq!(backoff.ready_at(), now + first);
        for _ in 0..100 {
            backoff.note_failure(now);
        }
        assert_eq!(backoff.failures(), 101);
        backoff.reset();
        assert_eq!((backoff.failures(), backoff.ready_at()), (0, Instant::ORIGIN));
        assert!(backoff.note_failure(now) <= ms(100));
    }

    proptest! {
        #[test]
        fn each_jitter_stays_in_its_band(seed: u64) {
            let nominals = [100, 200, 400, 800, 1_000, 1_000].map(ms);
            let bands = [(Jitter::Full, 0.0, 1.0), (Jitter::Equal, 0.5, 1.0), (Jitter::Additive, 1.0, 1.5)];
            for (jitter, low, high) in bands {
                for (delay, nominal) in delays(jitter, seed, 6).into_iter().zip(nominals) {
                    prop_assert!(delay >= nominal.mul_f64(low) && delay <= nominal.mul_f64(high), "{jitter:?} {delay:?}");
                }
            }
        }

        #[test]
        fn the_same_seed_draws_the_same_delays(seed: u64) {
            prop_assert_eq!(delays(Jitter::Full, seed, 8), delays(Jitter::Full, seed, 8));
            prop_assert_ne!(delays(Jitter::Full, seed, 8), delays(Jitter::Full, seed ^ 1, 8));
        }
    }
}
