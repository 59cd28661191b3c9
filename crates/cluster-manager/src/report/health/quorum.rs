//! The voters of leases, as one node sees them.

use cluster_lease::Roster;
use cluster_types::NodeId;

/// Which voters grant leases to this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Quorum {
    /// The roster in force. Until there is one, the lists are about the roster that this node was given.
    pub in_force: Option<Roster>,
    /// The voters that have voted lately or, before the first election, have been heard.
    pub answering: Vec<NodeId>,
    /// The others: they are gone or cut off, have just started, cannot write their state files, or abstain.
    pub missing: Vec<NodeId>,
    /// Whether this node is a voter that does not vote yet, or cannot write its state file. It is not ready, so that a
    /// rolling restart waits for it.
    pub is_catching_up: bool,
    /// Whether this node has no session with the voters, and goes by what they announce and by which of them are live.
    pub is_hearsay: bool,
}

impl Quorum {
    /// Whether enough voters answer for this node to lead.
    #[must_use]
    pub const fn has_majority(&self) -> bool {
        self.in_force.is_some() && self.answering.len() > self.missing.len()
    }

    /// For metrics. A voter can be live and yet unreachable, so hearsay could silence an alert.
    pub(crate) fn first_hand(&self) -> Option<&Self> {
        (!self.is_hearsay).then_some(self)
    }

    /// The number of voters that grant leases.
    pub(crate) const fn granting(&self) -> usize {
        if self.in_force.is_some() { self.answering.len() } else { 0 }
    }
}
