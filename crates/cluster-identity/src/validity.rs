//! The period in which a certificate is valid.

use std::time::Duration;

/// The first and the last second in which a certificate is valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// First second.
    pub from_unix_s: u64,
    /// Last second.
    pub until_unix_s: u64,
}

const DAY_S: u64 = 86_400;

impl Validity {
    /// From a day before `unix_s`, because clocks differ, until `days` days after it.
    #[must_use]
    pub const fn days(unix_s: u64, days: u32) -> Self {
        Self::lasting(unix_s, Duration::from_secs(DAY_S * days as u64))
    }

    /// Until `lifetime` after `unix_s`, and from equally long before it, but at most a day: clocks differ.
    #[must_use]
    pub const fn lasting(unix_s: u64, lifetime: Duration) -> Self {
        let lifetime_s = lifetime.as_secs();
        let earlier = if lifetime_s < DAY_S { lifetime_s } else { DAY_S };
        Self { from_unix_s: unix_s.saturating_sub(earlier), until_unix_s: unix_s.saturating_add(lifetime_s) }
    }

    /// The lifetime that was given to [`lasting`](Self::lasting).
    #[must_use]
    pub const fn lifetime(&self) -> Duration {
        let all = self.span().as_secs();
        Duration::from_secs(if all < 2 * DAY_S { all / 2 } else { all - DAY_S })
    }

    /// Whether less than a third of the lifetime is left at `unix_s`, so that it is time to renew.
    #[must_use]
    pub const fn is_late(&self, unix_s: u64) -> bool {
        self.until_unix_s.saturating_sub(unix_s) < self.lifetime().as_secs() / 3
    }

    /// The time from the first second to the last.
    #[must_use]
    pub const fn span(&self) -> Duration {
        Duration::from_secs(self.until_unix_s.saturating_sub(self.from_unix_s))
    }

    /// Whether it is valid at this second.
    #[must_use]
    pub const fn contains(&self, unix_s: u64) -> bool {
        self.from_unix_s <= unix_s && unix_s <= self.until_unix_s
    }

    /// The time left at `unix_s`; zero if it has expired or is not yet valid.
    #[must_use]
    pub const fn left_at(&self, unix_s: u64) -> Duration {
        Duration::from_secs(if self.contains(unix_s) { self.until_unix_s - unix_s } else { 0 })
    }

    /// The period in which both are valid. If there is none, the start is after the end.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            from_unix_s: self.from_unix_s.max(other.from_unix_s),
            until_unix_s: self.until_unix_s.min(other.until_unix_s),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const NOW: u64 = 1_795_000_000;

    #[test]
    fn remaining_validity_falls_to_zero_and_is_zero_before_the_start() {
        let validity = Validity { from_unix_s: NOW, until_unix_s: NOW + 100 };
        let left = [NOW - 1, NOW, NOW + 40, NOW + 100, NOW + 101].map(|at| validity.left_at(at).as_secs());
        assert_eq!(left, [0, 100, 60, 0, 0]);
    }

    /// Also for short lifetimes: a clock that is behind by a certificate's whole lifetime still accepts it.
    #[test]
    fn a_lifetime_is_known_again_and_its_last_third_is_late() {
        for (lifetime, earlier) in [(60, 60), (DAY_S - 1, DAY_S - 1), (DAY_S, DAY_S), (365 * DAY_S, DAY_S)] {
            let validity = Validity::lasting(NOW, Duration::from_secs(lifetime));
            assert_eq!(validity, Validity { from_unix_s: NOW - earlier, until_unix_s: NOW + lifetime });
            assert_eq!(validity.lifetime().as_secs(), lifetime);
            let third = validity.until_unix_s - lifetime / 3;
            assert!(!validity.is_late(third) && validity.is_late(third + 1), "{lifetime}");
        }
    }

    #[test]
    fn two_have_the_seconds_of_both() {
        let [a, b] = [(3, 8), (5, 12)].map(|(from_unix_s, until_unix_s)| Validity { from_unix_s, until_unix_s });
        assert_eq!(a.and(b), Validity { from_unix_s: 5, until_unix_s: 8 });
        assert_eq!(b.and(a), a.and(b));
    }
}
