//! The durations of a lease, and the back-off of what is asked again.

use std::time::Duration;

use cluster_sites::planted;
use cluster_types::Instant;

use crate::roster::Roster;

/// The shortest time between renewals: less would keep the driver busy.
const RENEWAL_MIN: Duration = Duration::from_millis(1);

/// The longest duration in the settings. Its multiples still fit on the clock.
const SPAN_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The settings of one node's lease. Nodes may differ in them.
///
/// A lease takes a count of zero as one, and a duration of zero as a millisecond. It limits durations to ten years, and
/// renews at most once a millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LeaseConfig {
    /// The duration that it asks for. A silent leader is replaced after this long.
    pub term: Duration,
    /// How often it renews within that duration. A leader survives a pause of all but one of these intervals.
    pub renewals: u32,
    /// The first wait before a claim or a release is sent again. It doubles, up to the time between two renewals.
    pub retry: Duration,
    /// A holder leaves one part in this many of each grant unused, for clocks that differ in speed by as much.
    pub drift_one_in: u32,
    /// Whether the driver never confirms a voter's record, because it has nowhere to keep it. The others then do not
    /// change to a roster whose majority needs this node.
    pub cannot_vote: bool,
}

impl LeaseConfig {
    /// Grants of this duration, renewed eight times, for clocks that differ by up to 1 %.
    #[must_use]
    pub fn new(term: Duration) -> Self {
        let retry = (term / 1_000).max(Duration::from_millis(2));
        Self { term, renewals: 8, retry, drift_one_in: 100, cannot_vote: false }
    }

    /// The nearest settings with which a lease neither overflows, divides by zero nor repeats a step without a pause.
    pub(crate) fn bounded(self) -> Self {
        let term = self.term.clamp(RENEWAL_MIN, SPAN_MAX);
        let renewals_max = u32::try_from(term.as_nanos() / RENEWAL_MIN.as_nanos()).unwrap_or(u32::MAX);
        Self {
            term,
            renewals: self.renewals.clamp(1, renewals_max),
            retry: if self.retry.is_zero() { RENEWAL_MIN } else { self.retry.min(SPAN_MAX) },
            drift_one_in: self.drift_one_in.max(1),
            ..self
        }
    }

    pub(crate) fn renewal(&self) -> Duration {
        self.term / self.renewals
    }

    /// How long a status or an answer says something about the present.
    pub(crate) fn freshness(&self) -> Duration {
        self.term / 2
    }

    /// How long a claim that has its majority, or a refusal, may wait for the other votes.
    pub(crate) fn straggler_wait(&self) -> Duration {
        self.term / 64
    }

    /// How much of a grant its holder may count on.
    pub(crate) fn usable(&self, granted: Duration) -> Duration {
        if planted!(IgnoresDrift) { granted } else { granted - granted / self.drift_one_in }
    }

    /// Until when a majority of the roster lasts, given until when each of some voters does.
    pub(crate) fn majority_until(&self, roster: &Roster, each: impl Iterator<Item = Instant>) -> Instant {
        let mut each: Vec<Instant> = each.collect();
        each.sort_unstable_by(|a, b| b.cmp(a));
        let needed = roster.majority() - usize::from(planted!(MinorityElects));
        each.get(needed.saturating_sub(1)).copied().unwrap_or(Instant::ORIGIN)
    }
}

/// When something is tried next. At first, at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Retry {
    pub(crate) at: Instant,
    pause: Duration,
}

impl Retry {
    /// Waits twice as long as the last time, within these limits.
    pub(crate) fn put_off(&mut self, now: Instant, least: Duration, most: Duration) {
        self.pause = (self.pause * 2).max(least).min(most);
        self.at = now + self.pause;
    }
}
