//! Single-decree Paxos, which decides the successor of each version: its messages, and one round of a proposer.
//!
//! A first layout has no predecessor to name its acceptors. It needs the votes of all its own stores, so two that share a
//! store cannot both be decided.

use std::collections::BTreeSet;

use cluster_manager::{Life, NodeId};
use cluster_sites::planted;
use serde::{Deserialize, Serialize};

use super::id::DiskId;
use super::layout::Layout;
use super::ring::Slot;

/// A process never uses a round twice, and the life tells it from its predecessors, whose rounds it has forgotten.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ballot {
    pub(crate) round: u64,
    pub(crate) node: NodeId,
    pub(crate) life: Life,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Vote {
    pub(crate) ballot: Ballot,
    pub(crate) layout: Layout,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// The decided layout whose successor is sought.
    pub(crate) base: Option<Layout>,
    pub(crate) value: Layout,
}

/// What a proposer asks of one acceptor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Motion {
    pub(crate) base: Option<Layout>,
    pub(crate) disk: DiskId,
    pub(crate) ballot: Ballot,
    /// The layout to vote for. `None` asks for a promise.
    pub(crate) value: Option<Layout>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// With the acceptor's last vote.
    Promised(Option<Vote>),
    Voted,
    /// It has promised this round to another proposer.
    Outbid(u64),
    /// The matter is settled, and this is the newest layout that it has.
    Settled(Layout),
    /// It is another disk, or follows another layout.
    Stranger,
}

/// One ballot's attempt to decide a successor.
#[derive(Debug)]
pub(crate) struct Round {
    proposal: Proposal,
    ballot: Ballot,
    stage: Stage,
    /// The acceptors that have agreed in this stage.
    agreed: BTreeSet<DiskId>,
}

#[derive(Debug)]
enum Stage {
    Promises { highest: Option<Vote> },
    Votes,
}

/// What a proposer does next. All but the first end the round.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send the [motions](Round::motions) again, which now ask for votes.
    AskForVotes,
    /// This is the successor, or a later version. It need not be the one proposed.
    Decided(Layout),
    /// Begin again, above this round.
    Outbid(u64),
    /// Begin again with this first layout, which may have been decided by other acceptors.
    TakeOver(Layout),
}

impl Round {
    pub(crate) const fn new(proposal: Proposal, ballot: Ballot) -> Self {
        Self { proposal, ballot, stage: Stage::Promises { highest: None }, agreed: BTreeSet::new() }
    }

    pub(crate) fn acceptors(&self) -> Vec<&Slot> {
        match &self.proposal.base {
            Some(base) => base.acceptors(),
            None => self.proposal.value.stores().collect(),
        }
    }

    fn needed(&self) -> usize {
        let count = self.acceptors().len();
        if self.proposal.base.is_some() || planted!(CreatesByMajority) { count / 2 + 1 } else { count }
    }

    /// The requests of the present stage.
    pub(crate) fn motions(&self) -> Vec<(NodeId, Motion)> {
        let motion = |acceptor: &Slot| Motion {
            base: self.proposal.base.clone(),
            disk: acceptor.disk,
            ballot: self.ballot.clone(),
            value: matches!(self.stage, Stage::Votes).then(|| self.proposal.value.clone()),
        };
        self.acceptors().into_iter().map(|acceptor| (acceptor.name.clone(), motion(acceptor))).collect()
    }

    /// `None` while more answers are needed.
    pub(crate) fn handle_answer(&mut self, from: DiskId, answer: Answer) -> Option<Step> {
        match (answer, &mut self.stage) {
            (Answer::Settled(layout), _) => return Some(Step::Decided(layout)),
            (Answer::Outbid(round), _) => return Some(Step::Outbid(round)),
            (Answer::Promised(vote), Stage::Promises { highest }) => {
                *highest = highest.take().into_iter().chain(vote).max_by(|one, other| one.ballot.cmp(&other.ballot));
            }
            (Answer::Voted, Stage::Votes) => {}
            (Answer::Stranger | Answer::Promised(_) | Answer::Voted, _) => return None,
        }
        self.agreed.insert(from);
        (self.agreed.len() >= self.needed()).then(|| self.end_stage())
    }

    fn end_stage(&mut self) -> Step {
        self.agreed.clear();
        let Stage::Promises { highest } = std::mem::replace(&mut self.stage, Stage::Votes) else {
            return Step::Decided(self.proposal.value.clone());
        };
        if let Some(Vote { layout, .. }) = highest.filter(|_| !planted!(IgnoresHighestVote)) {
            if self.proposal.base.is_none() && layout != self.proposal.value {
                return Step::TakeOver(layout);
            }
            self.proposal.value = layout;
        }
        Step::AskForVotes
    }
}
