//! Why a node cannot lead a name.

use cluster_lease::{NAME_LEN_MAX, NAMES_MAX, Roster};
use cluster_types::{Blame, Blamed, NodeId};

/// Why [`Cluster::lead`](crate::Cluster::lead) has ended without a result of its job. No job runs any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeadError {
    /// The name is empty, too long, or has a control character.
    #[error(
        "{name:?} cannot name a lock or an election: a name has 1 to {NAME_LEN_MAX} bytes and no control characters"
    )]
    Name {
        /// The beginning of the name.
        name: String,
    },
    /// [`lead`](crate::Cluster::lead) is for voters; any member can [`hold`](crate::Cluster::hold) a name.
    #[error("the roster {roster} lacks this node, {node}: add it, or lead on one of the voters")]
    NotAVoter {
        /// This node.
        node: NodeId,
        /// The roster.
        roster: Roster,
    },
    /// The roster names this node, which has no [state file](crate::ClusterBuilder::state).
    #[error(
        "this node, {node}, has no state file, so it cannot vote: restart it with `--state` or `ClusterBuilder::state`"
    )]
    NoStateFile {
        /// This node.
        node: NodeId,
    },
    /// A node has one roster for all names.
    #[error("the roster {given} is not this node's, which is {own}: use that, or change it with `set_roster`")]
    OtherRoster {
        /// The roster of the call.
        given: Roster,
        /// The roster that the node was given before.
        own: Roster,
    },
    /// The node campaigns for too many names already.
    #[error("this node campaigns for {NAMES_MAX} names, the most that it can: let one name stand for several jobs")]
    TooManyNames,
    /// The node shuts down, or has ended.
    #[error("the node has stopped")]
    Stopped,
    /// A single attempt found the name taken.
    #[error("{name:?} is held by {holder}")]
    Taken {
        /// The name.
        name: String,
        /// The node that holds it.
        holder: NodeId,
    },
    /// A single attempt got no answer from a majority of the voters.
    #[error("no majority of the voters answers{}; this node's health says more", lacking(missing))]
    NoQuorum {
        /// The voters that do not vote. Empty if none is known.
        missing: Vec<NodeId>,
    },
    /// The term of a single attempt ended before its job, which was dropped.
    #[error("the term ended before its job did")]
    Expired,
}

fn lacking(missing: &[NodeId]) -> String {
    let names = Vec::from_iter(missing.iter().map(NodeId::as_str)).join(", ");
    if names.is_empty() {
        ", or they have not all met for their first election".to_owned()
    } else {
        format!(" (missing: {names})")
    }
}

impl Blamed for LeadError {
    fn blame(&self) -> Blame {
        match self {
            Self::Taken { .. } | Self::NoQuorum { .. } | Self::Expired => Blame::EnvironmentFailed,
            _ => Blame::CallerMisused,
        }
    }
}
