//! Adaptive batch sizing: how large a call to the store may be, judged by the time that calls take.
//!
//! A call takes a *base time*, which no smaller call would save, and a time for its *work*. The limit is the weight
//! whose work fits a time budget. So a distant store gets large calls, and a slow one gets small calls that still end
//! long before their timeout. The limit falls at once, grows only in bounded steps, and is never 0.

use std::time::Duration;

/// The budget for a call's work if the base time is zero.
const WORK_MIN: Duration = Duration::from_millis(300);

/// The budget grows by the base time, up to this much. Otherwise a distant store would be idle most of the time.
const BASE_COUNTED_MAX: Duration = Duration::from_millis(700);

/// One call raises the limit by at most this factor.
const GROWTH_MAX: usize = 4;

/// A call of up to this many items shows the base time.
const SMALL_CALL_ITEMS: usize = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// The weight has the unit of the limit, which is rows or KiB.
    pub(crate) weight: usize,
    /// The parts of the call that cannot be divided.
    pub(crate) items: usize,
}

#[derive(Debug)]
pub(crate) struct BatchSizer {
    limit: usize,
    limit_max: usize,
    /// The shorter time of the last two small calls, or that of a quicker call since.
    base: Duration,
    last_small: Option<Duration>,
}

impl BatchSizer {
    pub(crate) const fn new(limit: usize, limit_max: usize) -> Self {
        Self { limit, limit_max, base: BASE_COUNTED_MAX, last_small: None }
    }

    pub(crate) const fn limit(&self) -> usize {
        self.limit
    }

    /// `has_demand` says that the limit has held work back. The limit grows only then, since no call would otherwise
    /// test the larger one.
    pub(crate) fn handle_success(&mut self, Size { weight, items }: Size, took: Duration, has_demand: bool) {
        let has_base_fallen = self.last_small.is_some() && took + WORK_MIN < self.base;
        self.base = self.base.min(took);
        if items <= SMALL_CALL_ITEMS {
            // Two small calls in a row must be slow to raise the base time, so an outlier does not.
            self.base = took.min(self.last_small.replace(took).unwrap_or(took));
        } else if has_base_fallen {
            // Much of what counted as base time may now be work. Only a far smaller call can show how much.
            self.limit = self.limit.min(weight / 8).max(1);
            return;
        }
        let fitting = self.weight_within_budget(weight, took);
        if fitting < weight {
            self.limit = self.limit.min(fitting);
        } else if has_demand {
            // A call says little about one that is much larger.
            let tested = GROWTH_MAX * weight.min(self.limit);
            self.limit = self.limit.max(fitting.min(tested).min(self.limit_max));
        }
    }

    /// Only a slow failure says something about the size.
    pub(crate) fn handle_failure(&mut self, weight: usize, took: Duration) {
        let fitting = self.weight_within_budget(weight, took);
        if fitting < weight {
            self.limit = self.limit.min(fitting);
        }
    }

    /// Extrapolates linearly from one call to the weight whose work would take the whole budget.
    fn weight_within_budget(&self, weight: usize, took: Duration) -> usize {
        let budget = WORK_MIN + self.base.min(BASE_COUNTED_MAX);
        let work = took.saturating_sub(self.base).max(Duration::from_nanos(1));
        ((weight.max(1) as f64 * budget.div_duration_f64(work)) as usize).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    const fn rows(count: usize) -> Size {
        Size { weight: count, items: count }
    }

    /// Sends full calls, and returns the time of the last one.
    fn saturate(sizer: &mut BatchSizer, base_ms: u32, row_us: u32, calls: usize) -> Duration {
        let mut took = Duration::ZERO;
        for _ in 0..calls {
            took = base_ms * MS + row_us * sizer.limit() as u32 * MS / 1_000;
            sizer.handle_success(rows(sizer.limit()), took, true);
        }
        took
    }

    #[test]
    fn the_work_of_a_call_settles_at_its_budget_whatever_the_store_was_like_before() {
        let mut sizer = BatchSizer::new(256, 1 << 20);
        sizer.handle_success(rows(1), 2 * MS, false);
        // One slow call is no new base.
        sizer.handle_success(rows(1), 2_000 * MS, false);
        for (base_ms, row_us, budget_ms) in
            [(2, 10, 302), (2, 8_000, 302), (500, 100, 800), (3_000, 1_000, 1_000), (2, 8_000, 302)]
        {
            let work = saturate(&mut sizer, base_ms, row_us, 60) - base_ms * MS;
            assert!(
                (budget_ms * MS * 9 / 10..budget_ms * MS * 5 / 4).contains(&work),
                "{work:?} on a base of {base_ms} ms"
            );
        }
    }

    #[test]
    fn a_small_call_between_full_ones_is_no_reason_to_grow() {
        let mut sizer = BatchSizer::new(20, 4_096);
        sizer.handle_success(rows(1), 3 * MS, false);
        for weight in [0, 1, 2] {
            sizer.handle_success(rows(weight), 3 * MS, true);
            assert_eq!(sizer.limit(), 20, "{weight}");
        }
    }

    #[test]
    fn it_grows_only_on_demand_and_shrinks_only_for_slow_failures() {
        let mut sizer = BatchSizer::new(100, 1_000);
        sizer.handle_success(rows(1), Duration::ZERO, false);
        sizer.handle_failure(100, MS);
        assert_eq!(sizer.limit(), 100);
        sizer.handle_failure(100, 5_000 * MS);
        assert_eq!(sizer.limit(), 6);
        assert_eq!([24, 96, 384, 1_000], [(); 4].map(|()| (saturate(&mut sizer, 0, 0, 1), sizer.limit()).1));
    }
}
