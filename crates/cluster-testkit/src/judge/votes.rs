//! The voting rule, restated from docs/dev/membership.md and not taken from the implementation: how many
//! nodes must have heard nothing of a member, and for how long, before silence alone allows declaring it failed.

/// The most observers that a member has.
const OBSERVERS_MAX: usize = 10;

/// How much earlier than the literal rule a verdict may fall: one period, because no observer need have heard the
/// subject right before it fell silent, and the time that a waking process gets.
const EARLIER_MS: u64 = 1_300;

/// What the node that judges could know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Known {
    /// For how long each voter has heard nothing, in milliseconds.
    pub(super) silences: Vec<u64>,
    /// Suspected members that have not voted.
    pub(super) suspected: usize,
    /// Members that the judge considers live, without the subject.
    pub(super) members: usize,
}

/// The number of votes that a verdict needs after P, 2 P and 6 P.
const fn needed(members: usize) -> [(u64, usize); 3] {
    let observers = if members == 0 {
        1
    } else if members < OBSERVERS_MAX {
        members
    } else {
        OBSERVERS_MAX
    };
    let few = if observers < 3 { observers } else { 3 };
    [(1, (2 * observers).div_ceil(3)), (2, few), (6, 1)]
}

/// A voter's silence, from that of its path and the time since it read a packet. The second is exact, and gets no allowance.
pub(super) fn silence(cut_for: u64, unheard_for: u64) -> u64 {
    cut_for.max(unheard_for.saturating_sub(EARLIER_MS))
}

/// Whether a silence counts towards the earliest verdict.
pub(super) const fn is_long(silence: u64, pause_budget: u64) -> bool {
    silence >= pause_budget - EARLIER_MS
}

/// Whether a verdict may fall. `pause_budget` is P in milliseconds.
pub(super) fn allow(known: &Known, pause_budget: u64) -> bool {
    needed(known.members).into_iter().any(|(times, needed)| {
        let least = times * pause_budget - EARLIER_MS;
        let explicit = known.silences.iter().filter(|silence| **silence >= least).count();
        // A suspected member may be silent for the same reason as the subject, so it counts only beside two votes.
        let silent = if explicit >= 2 { known.suspected } else { 0 };
        explicit > 0 && explicit + silent >= needed
    })
}

/// After how many times P a death is known at the latest, if `speak` of the `members` vote.
pub(super) fn multiple(members: usize, speak: usize) -> u64 {
    needed(members).into_iter().find(|(_, needed)| speak >= *needed).map_or(6, |(times, _)| times)
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: u64 = 6_300;

    fn known(silences: &[u64], suspected: usize, members: usize) -> Known {
        Known { silences: silences.to_vec(), suspected, members }
    }

    /// The table of votes, worked out by hand: for each number of members without the subject, the votes needed after
    /// P, 2 P and 6 P.
    #[test]
    fn the_table_of_the_rule() {
        let rows = [1, 2, 4, 6, 10, 21, 99].map(|members| needed(members).map(|(_, needed)| needed));
        assert_eq!(rows, [[1, 1, 1], [2, 2, 1], [3, 3, 1], [4, 3, 1], [7, 3, 1], [7, 3, 1], [7, 3, 1]]);
    }

    #[test]
    fn few_words_need_longer() {
        assert!(allow(&known(&[P; 7], 0, 10), P));
        assert!(!allow(&known(&[P; 6], 0, 10), P) && allow(&known(&[2 * P; 6], 0, 10), P));
        assert!(!allow(&known(&[2 * P; 2], 0, 10), P) && allow(&known(&[6 * P, 0], 0, 10), P));
        assert!(!allow(&known(&[P - 1_301; 10], 0, 10), P) && allow(&known(&[P - 1_300; 10], 0, 10), P));
        assert!(!allow(&known(&[], 9, 10), P), "nobody speaks");
    }

    #[test]
    fn a_shorter_cut_is_enough_only_if_the_voter_has_read_no_packet_for_p() {
        let unheard = |unheard_for| allow(&known(&[P, P, silence(P - 2_300, unheard_for)], 0, 4), P);
        assert!(unheard(P) && !unheard(P - 1));
    }

    #[test]
    fn suspected_members_count_towards_a_verdict_only_alongside_two_voters() {
        assert!(allow(&known(&[P; 2], 5, 10), P));
        assert!(!allow(&known(&[P; 1], 9, 10), P));
    }

    #[test]
    fn how_soon_a_death_is_known() {
        assert_eq!(
            [(10, 7), (10, 6), (10, 3), (10, 2), (2, 2), (2, 1)].map(|(m, s)| multiple(m, s)),
            [1, 2, 2, 6, 1, 6]
        );
    }
}
