//! The failure timeout: how long a node must be silent before it is declared failed.
//!
//! A crashed node and a paused one (a stopped process, a stalled disk, a frozen virtual machine) look alike: both are
//! silent. All observers see the same silence, so asking more of them guards against a faulty *observer*, but not
//! against a pause. Only time does. So a silent node is not declared failed before P has passed: the longest tolerated
//! pause, plus one probe period, plus the time that a woken node needs to be heard. The votes decide whether P is
//! enough: if many observers agree it is, otherwise it takes two or six times P.

use std::time::Duration;

use cluster_types::Instant;

use crate::config::ConfigError;

/// The evidence about one silent node, as far as the verdict needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Case {
    /// When any voter last received an authenticated sign of life.
    pub last_sign: Instant,
    /// When the first unanswered probe was sent.
    pub first_unanswered: Instant,
    /// Observers that reported a failed probe, including the judge.
    pub explicit_votes: usize,
    /// Observers that did not vote and are suspected or failed themselves: they may be silent for the same reason as
    /// the subject. They count only together with at least two explicit votes.
    pub impaired_observers: usize,
    /// Live observers of the subject, K at most.
    pub observers: usize,
    /// The judge has heard no other node for as long as a verdict takes, so there are no votes to wait for.
    pub alone: bool,
}

/// How many of the observers must accuse a node for the short deadline.
///
/// ```
/// use cluster_failure::{Case, PauseBudget, VoteRule};
/// use cluster_failure::types::Instant;
///
/// // One of ten observers accuses a node that has been silent since the origin.
/// let case = Case {
///     last_sign: Instant::ORIGIN,
///     first_unanswered: Instant::ORIGIN,
///     explicit_votes: 1,
///     impaired_observers: 0,
///     observers: 10,
///     alone: false,
/// };
/// let budget = PauseBudget::lan();
/// let fails_after = |rule| budget.with_votes(rule).deadline(&case).since(Instant::ORIGIN);
/// assert_eq!(fails_after(VoteRule::One), budget.total());
/// assert_eq!(fails_after(VoteRule::TwoThirds), budget.total() * 6, "one vote alone convicts nobody quickly");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum VoteRule {
    /// Two thirds, rounded up; the medium deadline takes three. A minority that is isolated or slow cannot fail a node
    /// quickly.
    #[default]
    TwoThirds,
    /// One vote is enough, as in SWIM without Lifeguard. For comparison.
    One,
    /// All votes are needed. For comparison: a single other failed observer delays every verdict.
    All,
}

impl VoteRule {
    /// The thresholds for a number of live observers; 0 counts as 1.
    #[must_use]
    pub const fn needed(self, observers: usize) -> Votes {
        let two_thirds = Votes::needed(observers);
        match self {
            Self::TwoThirds => two_thirds,
            Self::One => Votes { short: 1, medium: 1 },
            Self::All => Votes { short: if observers == 0 { 1 } else { observers }, ..two_thirds },
        }
    }
}

/// How many votes lead to which deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Votes {
    /// Votes for a deadline of P: two thirds of the observers, rounded up, unless another [`VoteRule`] applies.
    pub short: usize,
    /// Votes for a deadline of 2P: three, or all observers if there are fewer. With fewer votes the deadline is 6P.
    pub medium: usize,
}

impl Votes {
    /// The thresholds for a number of live observers under [`VoteRule::TwoThirds`]; 0 counts as 1.
    #[must_use]
    pub const fn needed(observers: usize) -> Self {
        let observers = if observers == 0 { 1 } else { observers };
        Self { short: observers - observers / 3, medium: if observers < 3 { observers } else { 3 } }
    }
}

/// The judge's decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "declare dead")]
pub enum Verdict {
    /// Not failed before `until`, if the evidence stays as it is.
    Wait {
        /// The earliest time of a failure verdict.
        until: Instant,
    },
    /// Enough observers have seen the node silent for long enough.
    Failed,
}

/// The failure timeout P and its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "suspicion timeout")]
pub struct PauseBudget {
    pause: Duration,
    period: Duration,
    wake: Duration,
    votes: VoteRule,
}

impl PauseBudget {
    const PART_MAX: Duration = Duration::from_secs(24 * 60 * 60);

    /// P = pause + period + wake: the longest tolerated pause, the probe period of a subject, and the time that a woken
    /// node needs to be heard.
    ///
    /// # Errors
    /// If a part is longer than a day, or `period` or `wake` is zero: a node could then be declared failed before it
    /// had a chance to answer.
    pub fn new(pause: Duration, period: Duration, wake: Duration) -> Result<Self, ConfigError> {
        const RULE: &str = "it must be above zero, or a healthy node has no time to answer";
        if period.is_zero() {
            return Err(ConfigError::new("period", period, RULE));
        }
        if wake.is_zero() {
            return Err(ConfigError::new("wake", wake, RULE));
        }
        for (field, given) in [("pause", pause), ("period", period), ("wake", wake)] {
            if given > Self::PART_MAX {
                return Err(ConfigError::new(
                    field,
                    given,
                    "it must be at most a day: detecting a failure later is not useful",
                ));
            }
        }
        Ok(Self { pause, period, wake, votes: VoteRule::TwoThirds })
    }

    const fn from_ms(pause: u64, period: u64, wake: u64) -> Self {
        let ms = Duration::from_millis;
        Self { pause: ms(pause), period: ms(period), wake: ms(wake), votes: VoteRule::TwoThirds }
    }

    /// The same budget with another rule for votes.
    #[must_use]
    pub const fn with_votes(mut self, votes: VoteRule) -> Self {
        self.votes = votes;
        self
    }

    /// The rule for votes.
    #[must_use]
    pub const fn votes(&self) -> VoteRule {
        self.votes
    }

    /// P = 6.3 s: 5 s pause, 1 s period, 0.3 s wake.
    #[must_use]
    pub const fn lan() -> Self {
        Self::from_ms(5_000, 1_000, 300)
    }

    /// P = 2 s: 1.5 s pause, 0.2 s period, 0.3 s wake. For tests and for clusters on one machine.
    #[must_use]
    pub const fn local() -> Self {
        Self::from_ms(1_500, 200, 300)
    }

    /// P = 15 s: 10 s pause, 3 s period, 2 s wake.
    #[must_use]
    pub const fn wan() -> Self {
        Self::from_ms(10_000, 3_000, 2_000)
    }

    /// P, the sum of the three parts.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.pause + self.period + self.wake
    }

    /// The longest tolerated pause.
    #[must_use]
    pub const fn pause(&self) -> Duration {
        self.pause
    }

    /// The time that a woken node has to be heard.
    #[must_use]
    pub const fn wake(&self) -> Duration {
        self.wake
    }

    /// The probe period.
    #[must_use]
    pub const fn period(&self) -> Duration {
        self.period
    }

    /// Whether there are enough votes for a deadline of P or 2P.
    #[must_use]
    pub fn has_votes(&self, case: &Case) -> bool {
        multiple(self.votes, case) <= 2
    }

    /// Whether there are enough votes for a verdict after P, so that further ones would not make it earlier.
    #[must_use]
    pub fn has_quorum(&self, case: &Case) -> bool {
        multiple(self.votes, &Case { alone: false, ..*case }) == 1
    }

    /// The time from which [`judge`](Self::judge) returns `Failed`, if the evidence stays as it is.
    #[must_use]
    pub fn deadline(&self, case: &Case) -> Instant {
        let span = self.total() * multiple(self.votes, case);
        let by_silence = case.last_sign + span;
        let by_probe = case.first_unanswered + span.saturating_sub(self.period);
        by_silence.max(by_probe)
    }

    /// The verdict on a silent node.
    #[must_use]
    pub fn judge(&self, case: &Case, now: Instant) -> Verdict {
        let until = self.deadline(case);
        if now >= until { Verdict::Failed } else { Verdict::Wait { until } }
    }
}

fn multiple(rule: VoteRule, case: &Case) -> u32 {
    let needed = rule.needed(case.observers);
    let impaired = if case.explicit_votes >= 2 { case.impaired_observers } else { 0 };
    let votes = case.explicit_votes.saturating_add(impaired);
    if case.alone || votes >= needed.short {
        1
    } else if votes >= needed.medium {
        2
    } else {
        6
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const K: usize = 10;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn case(explicit_votes: usize, impaired_observers: usize, observers: usize) -> Case {
        Case {
            last_sign: at(1_000),
            first_unanswered: at(1_900),
            explicit_votes,
            impaired_observers,
            observers,
            alone: false,
        }
    }

    /// The table of docs/dev/membership.md: votes for P, 2P and 6P by cluster size.
    #[test]
    fn votes_by_cluster_size() {
        let rows = [2usize, 3, 5, 7, 11, 22, 100].map(|n| {
            let observers = K.min(n - 1);
            let Votes { short, medium } = Votes::needed(observers);
            (n, observers, short, medium)
        });
        // n, observers, ceil(2/3 of them), min(3, observers): calculated by hand.
        let by_hand =
            [(2, 1, 1, 1), (3, 2, 2, 2), (5, 4, 3, 3), (7, 6, 4, 3), (11, 10, 7, 3), (22, 10, 7, 3), (100, 10, 7, 3)];
        assert_eq!(rows, by_hand);
    }

    #[test]
    fn many_votes_make_p_some_make_two_p_few_make_six_p() {
        let budget = PauseBudget::lan();
        let after = |explicit, impaired| budget.deadline(&case(explicit, impaired, 10)).since(at(1_000)).as_millis();
        assert_eq!([after(10, 0), after(7, 0)], [6_300, 6_300]);
        assert_eq!([after(6, 0), after(3, 0)], [12_600, 12_600]);
        assert_eq!([after(2, 0), after(1, 0), after(0, 0)], [37_800, 37_800, 37_800]);
    }

    #[test]
    fn impaired_observers_count_only_beside_two_explicit_votes() {
        let budget = PauseBudget::lan();
        assert!(budget.deadline(&case(1, 9, 10)) > budget.deadline(&case(2, 5, 10)));
        assert_eq!(budget.deadline(&case(2, 5, 10)), at(7_300));
        assert_eq!(budget.deadline(&case(2, 4, 10)), at(1_000 + 12_600));
    }

    /// There are no votes to wait for, but the time limits still apply.
    #[test]
    fn an_isolated_judge_needs_no_votes_but_waits_just_as_long() {
        let budget = PauseBudget::lan();
        let alone = Case { alone: true, ..case(1, 9, 10) };
        assert!(budget.has_votes(&alone) && !budget.has_votes(&case(1, 9, 10)) && budget.has_votes(&case(7, 0, 10)));
        assert!(budget.has_votes(&case(3, 0, 10)) && !budget.has_votes(&case(2, 0, 10)));
        assert_eq!(budget.deadline(&alone), at(7_300));
    }

    #[test]
    fn other_rules_need_one_vote_or_all() {
        let after = |rule, explicit| {
            let budget = PauseBudget::lan().with_votes(rule);
            budget.deadline(&case(explicit, 0, 10)).since(at(1_000)).as_millis()
        };
        assert_eq!([1, 10].map(|votes| after(VoteRule::One, votes)), [6_300, 6_300]);
        assert_eq!([2, 3, 9, 10].map(|votes| after(VoteRule::All, votes)), [37_800, 12_600, 12_600, 6_300]);
        assert_eq!(VoteRule::All.needed(0).short, 1);
        assert_eq!(PauseBudget::lan().votes(), VoteRule::TwoThirds);
    }

    #[test]
    fn a_late_first_probe_delays_the_verdict() {
        let late = Case { first_unanswered: at(4_000), ..case(10, 0, 10) };
        assert_eq!(PauseBudget::lan().deadline(&late), at(4_000 + 5_300));
    }

    #[test]
    fn the_verdict_falls_exactly_at_the_deadline() {
        let budget = PauseBudget::lan();
        assert_eq!(budget.judge(&case(7, 0, 10), at(7_299)), Verdict::Wait { until: at(7_300) });
        assert_eq!(budget.judge(&case(7, 0, 10), at(7_300)), Verdict::Failed);
    }

    #[test]
    fn presets_add_up_and_absurd_parts_are_refused() {
        let totals = [PauseBudget::lan(), PauseBudget::local(), PauseBudget::wan()].map(|b| b.total().as_millis());
        assert_eq!(totals, [6_300, 2_000, 15_000]);
        let second = Duration::from_secs(1);
        let error = PauseBudget::new(second, Duration::ZERO, second).unwrap_err();
        assert!(error.to_string().starts_with("period = 0ns is not allowed"), "{error}");
        assert!(PauseBudget::new(second, second, Duration::ZERO).is_err());
        let checked = PauseBudget::new(Duration::from_secs(5), second, Duration::from_millis(300));
        assert_eq!(checked, Ok(PauseBudget::lan()));
    }

    proptest! {
        /// Both lower limits hold for any evidence, and more votes never delay a verdict.
        #[test]
        fn never_before_p_and_monotone_in_votes(
            last in 0u64..100_000, first in 0u64..100_000,
            votes in 0usize..12, impaired in 0usize..12, observers in 0usize..12, alone: bool,
        ) {
            let budget = PauseBudget::lan();
            let case = Case {
                last_sign: at(last), first_unanswered: at(first),
                explicit_votes: votes, impaired_observers: impaired, observers, alone,
            };
            let deadline = budget.deadline(&case);
            prop_assert!(deadline >= case.last_sign + budget.total());
            prop_assert!(deadline >= case.first_unanswered + (budget.total() - budget.period()));
            let one_more = Case { explicit_votes: votes + 1, ..case };
            prop_assert!(budget.deadline(&one_more) <= deadline);
            let later = Case { last_sign: at(last + 1), ..case };
            prop_assert!(budget.deadline(&later) >= deadline);
        }
    }
}
