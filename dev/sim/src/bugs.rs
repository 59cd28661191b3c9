//! The bugs that the simulator can plant, and the scenario and the check that must find each.

use cluster_sites::internal::{Bug, PLANTING};
use cluster_testkit::scenario::Level;

/// A planted bug, and the scenario that finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shown {
    /// The bug.
    pub bug: Bug,
    /// A scenario of the catalogue that finds the bug within its first three seeds.
    pub scenario: &'static str,
    /// The level to run it at.
    pub level: Level,
    /// The check that must fail.
    pub check: &'static str,
}

const fn at(bug: Bug, scenario: &'static str, level: Level, check: &'static str) -> Shown {
    Shown { bug, scenario, level, check }
}

const AGREE: &str = "all agree at the end";
const VOTES: &str = "a verdict has the votes that it needs";
const LEFT: &str = "nothing is left";
const LINKS: &str = "one live link per pair";
const KERNELS: &str = "no running process is declared dead";
const NUMBERS: &str = "a node's metrics match the world's counts";
const MET: &str = "all meet in time";
const DELIVERED: &str = "what is sent between living processes is delivered";
const LEAVE: &str = "a leave is known to all";

/// Every bug, with the scenario that finds it.
pub const SHOWN: &[Shown] = &[
    at(Bug::SkipRefutation, "isolate-short", Level::L1, AGREE),
    at(Bug::AcceptEqualIncarnation, "halves", Level::L1, AGREE),
    at(Bug::RingMissesMember, "crash-one", Level::L0, "a death is known as soon as the rule allows"),
    at(Bug::StarvedLeave, "rolling-restart", Level::L1, LEAVE),
    at(Bug::VerdictBeforeP, "halves", Level::L1, VOTES),
    at(Bug::WakingAccuses, "pauses", Level::L1, "a waking node suspects nobody"),
    at(Bug::RootsNeverMatch, "idle", Level::L0, "an idle cluster is cheap"),
    at(Bug::OneVoteConvicts, "two-mute", Level::L1, VOTES),
    at(Bug::MetadataNotTold, "metadata", Level::L1, "metadata agrees at the end"),
    at(Bug::WrongAddress, "cold-start-3", Level::L1, "addresses agree at the end"),
    at(Bug::EventsLost, "metadata", Level::L1, "snapshot plus deltas match the state"),
    at(Bug::OneKernelConvicts, "forged-of-stopped", Level::L1, KERNELS),
    at(Bug::EndConvicts, "forged-of-stopped", Level::L1, KERNELS),
    at(Bug::RefutesOnce, "mute-short", Level::L1, "a returning node is seen alive in time"),
    at(Bug::NewcomerPutsOff, "newcomers-at-a-death", Level::L1, "a death is known as soon as the rule allows"),
    at(Bug::KeepLoser, "simultaneous", Level::L1, LINKS),
    at(Bug::DropLoserStreams, "simultaneous", Level::L1, LEFT),
    at(Bug::EndHitsSuccessor, "quick-restart", Level::L1, LINKS),
    at(Bug::CallerCancelsDial, "closed-links", Level::L1, LEFT),
    at(Bug::PermitLeak, "crash-one", Level::L1, NUMBERS),
    at(Bug::ReorderAfterReconnect, "bursts-of-messages", Level::L1, LEFT),
    at(Bug::CancelLooksComplete, "crash-one", Level::L1, LEFT),
    at(Bug::RejectedUncounted, "bursts-of-messages", Level::L1, NUMBERS),
    at(Bug::KeepsLinkToDeadLife, "restarts", Level::L1, DELIVERED),
    at(Bug::StreamsShareCredit, "long-requests", Level::L1, DELIVERED),
    at(Bug::ForgetLinkDown, "halves", Level::L1, "a returning node is seen alive in time"),
    at(Bug::SkipLeave, "rolling-restart", Level::L1, LEAVE),
    at(Bug::NeverReconnect, "halves", Level::L1, AGREE),
    at(Bug::LoseAnswers, "quick-restart", Level::L1, MET),
    at(Bug::RememberNobody, "power-cut", Level::L1, MET),
    at(Bug::OverwriteDamaged, "torn-disks", Level::L1, "a damaged file is kept"),
    at(Bug::DiskErrorEndsMemory, "full-disks", Level::L1, MET),
];

/// Bugs that only show with a lying member: see [`liars`](crate::liars).
pub const FOR_LIARS: &[Bug] = &[Bug::BelievesVotes, Bug::BelievesLeaves, Bug::NameLostUnseen];

/// Bugs that only show when nodes are asked for their standing: see [`standings`](crate::standings).
pub const FOR_STANDINGS: &[Bug] = &[Bug::ForgetsTheMissing];

/// The bugs of the membership core that a small cluster of engines reveals.
pub const IN_THE_ENGINE: &[Bug] = &[
    Bug::SkipRefutation,
    Bug::AcceptEqualIncarnation,
    Bug::RingMissesMember,
    Bug::StarvedLeave,
    Bug::VerdictBeforeP,
    Bug::WakingAccuses,
    Bug::RootsNeverMatch,
];

fn all() -> impl Iterator<Item = Bug> {
    [Bug::MEMBERSHIP, Bug::POOL, Bug::MANAGER].into_iter().flatten().copied()
}

/// The bug of this name in the membership core, the pool or the manager.
///
/// # Errors
/// There is none, or bugs take no effect in this build.
pub fn named(name: &str) -> Result<Bug, String> {
    if !PLANTING {
        return Err(format!("to plant {name:?} this program must be built with feature `planted`"));
    }
    all().find(|bug| format!("{bug:?}") == name).ok_or_else(|| {
        let names: Vec<String> = all().map(|bug| format!("{bug:?}")).collect();
        format!("there is no bug {name:?} to plant: {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::entry;

    #[test]
    fn each_name_plants_one_mistake_and_no_two_are_the_same() {
        assert!(all().count() >= 24);
        for bug in all() {
            assert_eq!(named(&format!("{bug:?}")), Ok(bug));
        }
        assert!(named("no such mistake").is_err());
    }

    #[test]
    fn each_mistake_has_a_scenario_that_is_about_it() {
        let shown = SHOWN.iter().map(|shown| &shown.bug);
        let sought: Vec<Bug> = shown.chain(FOR_LIARS).chain(FOR_STANDINGS).copied().collect();
        for bug in all() {
            assert!(sought.contains(&bug), "{bug:?}");
        }
        assert_eq!(sought.len(), all().count(), "one line each");
        for Shown { scenario, level, .. } in SHOWN {
            assert!(entry(scenario).is_some_and(|entry| *level == Level::L1 || entry.at_l0), "{scenario}");
        }
    }
}
