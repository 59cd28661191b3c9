//! Time without a clock. [`Instant`] has no `now()`: the driver reads the clock and passes the time in, so tests, the
//! simulated world and production run the same code.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

/// A point on the monotonic clock of one process, in nanoseconds since an origin chosen by the driver.
///
/// Arithmetic saturates. The range is 584 years, and the span between two points in the wrong order is zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(u64);

impl Instant {
    /// The driver's origin.
    pub const ORIGIN: Self = Self(0);

    /// Where a process's clock starts: eight days after the origin, which is longer than any state is remembered.
    /// Reports about the past, such as "silent for seven seconds" or "gone for two days", therefore fit on the clock of
    /// a process that has only just started.
    pub const START: Self = Self(8 * 24 * 3_600 * 1_000_000_000);

    /// The latest possible point: the deadline of something that never happens.
    pub const END: Self = Self(u64::MAX);

    /// The point `since_origin` after the origin.
    #[must_use]
    #[inline]
    pub fn after_origin(since_origin: Duration) -> Self {
        Self::ORIGIN + since_origin
    }

    /// The span from the origin to this point.
    #[must_use]
    #[inline]
    pub const fn since_origin(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// The span from the start of the process to this point, zero before it.
    #[must_use]
    pub const fn since_start(self) -> Duration {
        self.since(Self::START)
    }

    /// The span from `earlier` to this point, or zero if `earlier` is later.
    #[must_use]
    #[inline]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    #[inline]
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    #[inline]
    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{:?}", self.since_origin())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates_in_both_directions() {
        let second = Instant::after_origin(Duration::from_secs(1));
        assert_eq!(second.since(Instant::ORIGIN), Duration::from_secs(1));
        assert_eq!(Instant::ORIGIN.since(second), Duration::ZERO);
        assert_eq!(Instant::ORIGIN - Duration::from_secs(9), Instant::ORIGIN);
        assert_eq!(second - Duration::from_millis(400), Instant::after_origin(Duration::from_millis(600)));
        let mut later = second;
        later += Duration::from_millis(250);
        assert_eq!(later.since(second), Duration::from_millis(250));
        assert_eq!(format!("{later:?}"), "+1.25s");
        let end = second + Duration::MAX;
        assert_eq!(end + Duration::from_secs(1), end);
        assert_eq!(end, Instant::END);
    }
}
