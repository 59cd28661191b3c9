//! When a node that has started knows its cluster.
//!
//! A list of all members is not enough. It carries neither long metadata nor the proofs of members that are down, and a
//! node without those would give keys to other owners than the rest does. So the first list is followed by a short wait.

use cluster_types::{Instant, NodeId};

#[derive(Debug, Default)]
pub(crate) enum FirstView {
    #[default]
    Unlisted,
    Completing {
        until: Instant,
        /// The live members that were listed without their metadata.
        awaited: Vec<NodeId>,
        /// The seeds that have let this node in.
        joins: Vec<NodeId>,
    },
    Whole,
}

impl FirstView {
    pub(crate) const fn is_whole(&self) -> bool {
        matches!(self, Self::Whole)
    }

    pub(crate) const fn next_deadline(&self) -> Instant {
        if let Self::Completing { until, .. } = self { *until } else { Instant::END }
    }
}
