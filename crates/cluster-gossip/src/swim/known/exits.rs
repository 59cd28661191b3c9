//! Open exit checks, and the votes behind the verdicts that they have led to.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_failure::ExitCheck;
use cluster_types::{Instant, NodeId};

use crate::seal::Proof;
use crate::wire::Vote;

#[derive(Debug, Default)]
pub(crate) struct Exits {
    checks: BTreeMap<NodeId, ExitCheck>,
    /// For each member that failed because of what kernels said: the votes behind the verdict, while they are being
    /// gossiped.
    votes: BTreeMap<NodeId, Vec<(Vote, Option<Proof>)>>,
}

impl Exits {
    /// When the next conclusion can be drawn, if nothing more is heard.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.checks.values().filter_map(ExitCheck::next_deadline).min().unwrap_or(Instant::END)
    }

    /// Begins an exit check of a member, unless there is one. Returns whether it did.
    pub(crate) fn begin(&mut self, now: Instant, node: &NodeId, timeout: Duration) -> bool {
        !self.is_checking(node) && self.checks.insert(node.clone(), ExitCheck::new(now, timeout)).is_none()
    }

    pub(crate) fn is_checking(&self, node: &NodeId) -> bool {
        self.checks.contains_key(node)
    }

    pub(crate) fn check_of(&mut self, node: &NodeId) -> Option<&mut ExitCheck> {
        self.checks.get_mut(node)
    }

    /// Ends the check of a process without a finding. Returns whether there was one.
    pub(crate) fn cancel(&mut self, node: &NodeId) -> bool {
        self.checks.remove(node).is_some()
    }

    /// The members whose kernels are to be asked again now.
    pub(crate) fn take_repeats(&mut self, now: Instant) -> Vec<NodeId> {
        self.checks.iter_mut().filter_map(|(node, check)| check.asks_again(now).then(|| node.clone())).collect()
    }

    /// Removes an exit check that is over.
    pub(crate) fn pop_finished(&mut self, now: Instant) -> Option<(NodeId, ExitCheck)> {
        let (node, _) = self.checks.iter().find(|(_, check)| check.over_at().is_some_and(|at| at <= now))?;
        self.checks.remove_entry(&node.clone())
    }

    /// The vote of one of the accusers behind a verdict.
    pub(crate) fn vote_of(&self, subject: &NodeId, accuser: &NodeId) -> Option<(Vote, Option<Proof>)> {
        self.votes.get(subject)?.iter().find(|(vote, _)| vote.accuser == *accuser).cloned()
    }

    pub(crate) fn keep_votes(&mut self, subject: &NodeId, votes: Vec<(Vote, Option<Proof>)>) {
        self.votes.insert(subject.clone(), votes);
    }

    pub(crate) fn retain_votes(&mut self, is_wanted: impl Fn(&NodeId) -> bool) {
        self.votes.retain(|subject, _| is_wanted(subject));
    }
}
