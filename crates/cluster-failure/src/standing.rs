//! A node's standing: how long it can be sure that no other node declares it failed, using only what it knows itself.
//!
//! Silence leads to a failure verdict no earlier than P after the last sign of life at any voter ([`PauseBudget`]). So
//! a node that knows when the others last heard it also knows how long it is safe. An answer to a question proves that
//! the peer heard this node after the question was sent. The node needs answers from a majority: any two majorities
//! have a member in common, and a node without a majority must not act on its own verdicts. This is the reasoning
//! behind leases (Gray and Cheriton, "Leases", SOSP 1989), with the failure timeout as the term.
//!
//! All times are on the node's own clock, and are the times at which it *asked*. A process that was stopped therefore
//! does not overrate answers that were waiting for it.

use std::time::Duration;

use cluster_types::Instant;

use crate::suspicion::PauseBudget;

/// A node loses its good standing this long before any member may declare it failed, which leaves it time to stop
/// serving.
pub const STANDING_MARGIN: Duration = Duration::from_millis(500);

/// Maximum difference in speed between the clocks of two machines, in parts per thousand: ten times that of quartz.
const DRIFT_PER_MILLE: u32 = 1;

/// What a node knows about the members that could declare it failed.
///
/// ```
/// use cluster_failure::{Electorate, PauseBudget, STANDING_MARGIN};
/// use cluster_failure::types::Instant;
/// use std::time::Duration;
///
/// // Two other nodes observe this one. One of them has answered a question that was sent a second ago.
/// let now = Instant::after_origin(Duration::from_secs(60));
/// let asked = now - Duration::from_secs(1);
/// let circle = Electorate { answered: vec![asked, Instant::ORIGIN], others: 2, ..Electorate::default() };
/// assert_eq!(circle.needed(), 1, "with this node it is a majority of three");
///
/// // The other may have heard this node a period earlier. Even then, the margin ends before a verdict.
/// let budget = PauseBudget::lan();
/// let until = budget.good_until(&circle, now).expect("it is in good standing");
/// let earliest_verdict = asked + (budget.total() - budget.period());
/// assert!(until + STANDING_MARGIN < earliest_verdict);
///
/// // Without another answer, the good standing ends.
/// assert_eq!(budget.good_until(&circle, until), None);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Electorate {
    /// For each observer of this node, when the last question that it has answered was sent; [`Instant::ORIGIN`] if it
    /// has answered none.
    pub answered: Vec<Instant>,
    /// Number of other live members, including suspects.
    pub others: usize,
    /// How many of these are suspected.
    pub suspected: usize,
    /// Members declared failed because of silence while this node had no majority: this node may be the one that is
    /// isolated.
    pub missing: usize,
    /// Time since the last member became suspected or missing.
    pub quiet_for: Duration,
    /// Number of members that accuse this node and have not answered it since.
    pub accusers: usize,
}

impl Electorate {
    /// How many observers must answer this node. Together with the node itself they form a majority: of all members if
    /// all others observe it, and of the observers otherwise.
    #[must_use]
    pub const fn needed(&self) -> usize {
        if self.is_whole() { self.members() / 2 } else { self.answered.len() / 2 + 1 }
    }

    /// The size of the cluster, with this node and the missing members.
    const fn members(&self) -> usize {
        self.others.saturating_add(self.missing).saturating_add(1)
    }

    /// Whether every other member observes this node, so that its majority is one of all members.
    const fn is_whole(&self) -> bool {
        self.answered.len() >= self.others
    }

    /// Whether this node may be on the smaller side of a partition. A node that does not observe all others can only
    /// judge this by the number of members in doubt, and learns of them one by one. So at first more than a third is
    /// too many; once there has been time to learn of all of them, half is.
    fn is_torn(&self, settled_after: Duration) -> bool {
        let all = self.members();
        let is_settled = self.suspected == 0 && self.quiet_for >= settled_after;
        if is_settled {
            self.missing.saturating_mul(2) >= all
        } else {
            self.suspected.saturating_add(self.missing) > all / 3
        }
    }
}

impl PauseBudget {
    /// Until when this node is in good standing if it hears nothing more; `None` if it is not.
    ///
    /// Until then, and for another [`STANDING_MARGIN`], no member that is itself in good standing declares this node
    /// failed because of silence.
    #[must_use]
    pub fn good_until(&self, circle: &Electorate, now: Instant) -> Option<Instant> {
        // Suspected members may agree with two accusers.
        if circle.accusers >= 2 {
            return None;
        }
        let term = self.standing_term();
        let mut answered = circle.answered.clone();
        answered.sort_unstable_by(|a, b| b.cmp(a));
        let last_needed = match circle.needed() {
            // This node is the only member.
            0 => now,
            needed => *answered.get(needed - 1)?,
        };
        let until = last_needed + term;
        let until = match (circle.is_whole(), circle.is_torn(self.total() * 2)) {
            (true, _) => until,
            (false, true) => return None,
            // A node learns of the silence of other members later than of its own observers' silence.
            (false, false) => until.min(now + self.total() / 4),
        };
        (last_needed > Instant::ORIGIN && until > now).then_some(until)
    }

    /// How long an answer counts: P, minus one period, as the accusers may have heard this node that much earlier than
    /// those who answered; minus the margin; minus the drift between two clocks. 4.8 s with [`PauseBudget::lan`].
    #[must_use]
    pub fn standing_term(&self) -> Duration {
        self.total().saturating_sub(self.period() + STANDING_MARGIN + self.total() * DRIFT_PER_MILLE / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    /// A cluster of only this node and its observers, which answered this many milliseconds after the origin.
    fn whole(answered: &[u64]) -> Electorate {
        Electorate {
            answered: answered.iter().map(|ms| at(*ms)).collect(),
            others: answered.len(),
            ..Electorate::default()
        }
    }

    fn until(circle: &Electorate, now: u64) -> Option<u64> {
        let until = PauseBudget::lan().good_until(circle, at(now))?;
        Some(u64::try_from(until.since_origin().as_millis()).unwrap())
    }

    /// P is 6,300 ms; subtract a period of 1,000, a margin of 500 and a drift of 6.3.
    #[test]
    fn an_answer_counts_for_p_less_a_period_and_the_margin() {
        assert_eq!(PauseBudget::lan().standing_term(), Duration::from_micros(4_793_700));
        assert_eq!(until(&whole(&[10_000]), 10_001), Some(14_793));
        assert_eq!(until(&whole(&[10_000]), 14_793), Some(14_793));
        assert_eq!(until(&whole(&[10_000]), 14_794), None);
    }

    #[test]
    fn it_is_as_old_as_the_answer_that_makes_the_majority() {
        // Needed out of two nodes: both; of three: two; of four: three; of five: three. Calculated by hand, counting
        // this node.
        for (answered, decides) in [
            (&[9_000][..], 9_000),
            (&[9_000, 8_000], 9_000),
            (&[9_000, 8_000, 7_000], 8_000),
            (&[7_000, 9_000, 6_000, 8_000], 8_000),
        ] {
            assert_eq!(until(&whole(answered), 10_000), Some(decides + 4_793), "{answered:?}");
        }
    }

    #[test]
    fn members_that_never_answered_do_not_count_towards_a_majority() {
        assert_eq!(until(&whole(&[0, 0]), 1_000), None);
        assert_eq!(until(&whole(&[900, 0]), 1_000), Some(900 + 4_793));
        assert_eq!(until(&whole(&[900, 0, 0]), 1_000), None);
    }

    #[test]
    fn a_lone_node_is_in_good_standing_unless_it_lost_the_other_members() {
        assert_eq!(until(&whole(&[]), 1_000), Some(1_000 + 4_793));
        assert_eq!(until(&Electorate { missing: 1, ..whole(&[]) }, 1_000), None);
        assert_eq!(until(&Electorate { missing: 2, ..whole(&[900]) }, 1_000), None, "two of four");
        assert_eq!(until(&Electorate { missing: 1, ..whole(&[900]) }, 1_000), Some(900 + 4_793), "two of three");
    }

    #[test]
    fn two_accusers_are_enough_to_doubt_and_one_is_not() {
        let accused = |accusers| until(&Electorate { accusers, ..whole(&[900, 900, 900, 900]) }, 1_000);
        assert_eq!([accused(0), accused(1), accused(2)], [Some(5_693), Some(5_693), None]);
    }

    #[test]
    fn in_a_large_cluster_the_observers_answer_and_not_too_many_others_are_in_doubt() {
        let circle = |suspected, missing| Electorate {
            answered: vec![at(9_900); 10],
            others: 59 - missing,
            suspected,
            missing,
            ..Electorate::default()
        };
        // A quarter of P, as long as there is no news about the other members.
        assert_eq!(until(&circle(0, 0), 10_000), Some(11_575));
        assert_eq!(until(&circle(20, 0), 10_000), Some(11_575), "a third of sixty");
        assert_eq!([until(&circle(21, 0), 10_000), until(&circle(11, 10), 10_000)], [None, None]);
        let silent = Electorate { answered: [vec![at(9_900); 5], vec![at(100); 5]].concat(), ..circle(0, 0) };
        assert_eq!(until(&silent, 10_000), None, "six of ten are needed");
        // Once there has been time to hear of all members, half of them decide.
        let settled = |suspected, missing, quiet_for| {
            let quiet_for = Duration::from_millis(quiet_for);
            until(&Electorate { quiet_for, ..circle(suspected, missing) }, 10_000).is_some()
        };
        assert_eq!([settled(0, 29, 12_600), settled(0, 30, 12_600)], [true, false]);
        assert_eq!([settled(0, 29, 12_599), settled(1, 29, 12_600)], [false, false]);
    }
}
