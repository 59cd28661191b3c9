//! Limits a client's retries to a share of its calls, with a token bucket. Pure: time is an argument.

use cluster_types::Instant;

use super::report::ClientMetrics;

/// How many retries a client may make, so that they do not multiply the load on servers that are overloaded. Only the
/// retry of an attempt that had a connection counts. When the budget is used up, a call returns its last error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryBudget {
    /// The retries that a hundred calls earn. Default 20.
    pub percent: u32,
    /// The retries that each second earns, for a client that makes few calls. Default 10.
    pub per_second: u32,
    /// The most that can be saved, and what a client starts with. Default 100.
    pub burst: u32,
}

impl RetryBudget {
    /// A budget with these fields.
    #[must_use]
    pub const fn new(percent: u32, per_second: u32, burst: u32) -> Self {
        Self { percent, per_second, burst }
    }
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self::new(20, 10, 100)
    }
}

/// Counts a client's calls and retries, and holds them against its budget, if it has one.
#[derive(Debug)]
pub(super) struct RetryAccount {
    budget: Option<RetryBudget>,
    /// The tokens that are missing from a full bucket.
    spent: f64,
    refilled_at: Instant,
    pub(super) metrics: ClientMetrics,
}

impl RetryAccount {
    pub(super) fn new(budget: Option<RetryBudget>) -> Self {
        Self { budget, spent: 0.0, refilled_at: Instant::ORIGIN, metrics: ClientMetrics::default() }
    }

    /// Counts a call, and returns its number, which seeds the jitter of its delays.
    pub(super) fn begin_call(&mut self) -> u64 {
        self.earn(self.budget.map_or(0.0, |budget| f64::from(budget.percent) / 100.0));
        self.metrics.calls += 1;
        self.metrics.calls
    }

    /// Returns whether the budget allows a retry, which is then paid for.
    pub(super) fn try_spend(&mut self, now: Instant) -> bool {
        let Some(budget) = self.budget else { return true };
        self.earn(now.since(self.refilled_at).as_secs_f64() * f64::from(budget.per_second));
        // Should `now` be earlier than `refilled_at`, `since` is zero, and `max` keeps that span from earning twice.
        self.refilled_at = self.refilled_at.max(now);
        let is_allowed = self.spent + 1.0 <= f64::from(budget.burst);
        if is_allowed {
            self.spent += 1.0;
        } else {
            self.metrics.retries_denied += 1;
        }
        is_allowed
    }

    fn earn(&mut self, tokens: f64) {
        self.spent = (self.spent - tokens).max(0.0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn calls_and_time_earn_retries_up_to_the_burst() {
        let mut account = RetryAccount::new(Some(RetryBudget::new(25, 2, 10)));
        let mut allowed_after = |calls, second| {
            (0..calls).for_each(|_| _ = account.begin_call());
            (0..100).take_while(|_| account.try_spend(Instant::ORIGIN + Duration::from_secs(second))).count()
        };
        assert_eq!(
            [allowed_after(0, 0), allowed_after(12, 0), allowed_after(0, 2), allowed_after(400, 60)],
            [10, 3, 4, 10]
        );
        assert_eq!(account.metrics.retries_denied, 4);
    }
}
