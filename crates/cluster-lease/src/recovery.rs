//! A new roster without the consent of the old one. The operator vouches that the missing voters have stopped. The
//! others are then too few to renew a term, so after the longest duration none is left.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::{Blame, Blamed, Instant, NodeId};

use crate::config::LeaseConfig;
use crate::history::History;
use crate::history::reports::Report;
use crate::message::Era;
use crate::roster::Roster;

/// Leaves room for tokens to rise below 2^53.
const FLOOR_MAX: u64 = 8_000_000_000_000_000;

/// An operator's order to bring a roster into force; see [`Lease::recover`](crate::Lease::recover).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Recovery {
    /// The new roster.
    pub roster: Roster,
    /// The voters that have stopped, and will not run again with their old state.
    pub stopped: BTreeSet<NodeId>,
    /// All new tokens are above this.
    pub token_floor: Option<u64>,
}

impl Recovery {
    /// An order without a floor for tokens.
    pub fn new(roster: Roster, stopped: impl IntoIterator<Item = NodeId>) -> Self {
        Self { roster, stopped: stopped.into_iter().collect(), token_floor: None }
    }
}

/// Why a roster was not recovered. Nothing has changed, unless the variant says so.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The new roster lacks this node.
    #[error("the new roster lacks this node, {0}: recover on one of its voters")]
    NotAVoter(NodeId),
    /// This node cannot vote, because it has no state file.
    #[error(
        "this node, {0}, has no state file, so it cannot vote: restart it with `--state` or `ClusterBuilder::state`"
    )]
    NoStateFile(NodeId),
    /// The floor leaves no room for tokens.
    #[error("the token floor {0} is too high: it can be at most {FLOOR_MAX}")]
    Floor(u64),
    /// A voter that is said to have stopped answers.
    #[error("{0} is said to have stopped, but it answers: stop it, or do not name it as stopped")]
    Running(NodeId),
    /// A voter of the new roster does not answer.
    #[error("{0} is in the new roster, but does not answer: start it and let it join, or leave it out")]
    Absent(NodeId),
    /// A voter of the new roster follows another history.
    #[error("{0} has the state file of another cluster or of an earlier roster: restart it without that file")]
    Foreign(NodeId),
    /// An old voter may still run.
    #[error("the voter {0} does not answer, and may still elect leaders: stop it for good, and name it as stopped")]
    Unaccounted(NodeId),
    /// There is nothing to recover from.
    #[error("a majority of the roster {0} answers: give them the new roster, which then comes into force by itself")]
    HasMajority(Roster),
    /// Another recovery is under way on this node.
    #[error("another recovery is under way on this node: wait for its end")]
    Busy,
    /// The node has stopped, or could not save the new roster in time. The roster may yet come into force.
    #[error("the recovery was not completed: check this node's health and its disk, and repeat it")]
    Unfinished,
}

impl Blamed for RecoveryError {
    fn blame(&self) -> Blame {
        if *self == Self::Unfinished { Blame::EnvironmentFailed } else { Blame::CallerMisused }
    }
}

/// A recovery that is under way, or whose outcome has not been read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    pub(crate) order: Recovery,
    began: Instant,
    /// The era that has been without a majority, and when its last term must have ended.
    wait: Option<(Option<Era>, Instant)>,
    pub(crate) outcome: Option<Result<(), RecoveryError>>,
}

impl Attempt {
    pub(crate) fn new(now: Instant, own: &NodeId, order: Recovery) -> Self {
        let error = match order.token_floor {
            Some(floor) if floor > FLOOR_MAX => Some(RecoveryError::Floor(floor)),
            _ => (!order.roster.contains(own)).then(|| RecoveryError::NotAVoter(own.clone())),
        };
        Self { order, began: now, wait: None, outcome: error.map(Err) }
    }

    /// Returns whether a new era has been set going just now.
    pub(crate) fn step(&mut self, now: Instant, history: &mut History, config: &LeaseConfig) -> bool {
        match self.check(history) {
            _ if self.outcome.is_some() => return false,
            Ok(()) => {
                self.wait.take_if(|(era, _)| !Era::is_same(era.as_ref(), history.era()));
                let longest = history.era().map_or(Duration::ZERO, |era| era.longest).max(config.term);
                if now < self.wait.get_or_insert_with(|| (history.era().cloned(), now + longest)).1 {
                    return false;
                }
                history.force(&self.order.roster);
            }
            // The order is repeated, perhaps with a floor that was forgotten.
            Err(RecoveryError::HasMajority(roster)) if roster == self.order.roster => {
                history.set_wish(roster);
                if self.order.token_floor.is_some() {
                    history.renew_era();
                }
            }
            Err(error) => {
                self.wait = None;
                // The others need some time to answer.
                self.outcome = (now >= self.began + config.freshness()).then_some(Err(error));
                return false;
            }
        }
        self.outcome = Some(Ok(()));
        true
    }

    fn check(&self, history: &History) -> Result<(), RecoveryError> {
        let reports = history.reports();
        let answer = |node: &NodeId| reports.fresh(node).filter(|report| report.at >= Some(self.began));
        if let Some(node) = self.order.stopped.iter().find(|node| answer(node).is_some()) {
            return Err(RecoveryError::Running(node.clone()));
        }
        for voter in self.order.roster.voters() {
            let report = answer(voter).ok_or_else(|| RecoveryError::Absent(voter.clone()))?;
            if history.era().is_some_and(|era| report.contradicts(era)) {
                return Err(RecoveryError::Foreign(voter.clone()));
            }
        }
        let may_vote = |node: &NodeId, report: &Report| answer(node).is_some() && !report.status.is_pledged;
        let roster = history.era().map(|era| &era.roster);
        if let Some(roster) = roster.filter(|roster| reports.count(roster, may_vote) >= roster.majority()) {
            return Err(RecoveryError::HasMajority(roster.clone()));
        }
        // A roster that was pledged may have come into force elsewhere.
        let mut old = roster.into_iter().chain(history.pledges().map(|(_, roster)| roster)).flat_map(Roster::voters);
        let unaccounted = old.find(|voter| answer(voter).is_none() && !self.order.stopped.contains(*voter));
        unaccounted.map_or(Ok(()), |voter| Err(RecoveryError::Unaccounted(voter.clone())))
    }
}
