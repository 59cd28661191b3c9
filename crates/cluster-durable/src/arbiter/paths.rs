//! A snapshot of which processes this node reaches directly.
//!
//! A path works if membership has the process as alive, unless a probe of this node's own has failed. Processes are
//! told apart by their *life*, the id of one run, because a name can be used again.

use std::collections::BTreeMap;

use cluster_manager::types::State;
use cluster_manager::{Cluster, NodeId};

use super::description::Description;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Works,
    Broken,
    /// The process is not in this node's list of members.
    Unknown,
}

/// The evidence that the direct path to a member is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// A link has failed.
    Raised,
    /// A probe has failed too.
    Confirmed,
}

/// The paths at one moment, by the lives of the members.
pub(super) struct Paths(BTreeMap<u64, Path>);

impl Paths {
    pub(super) fn now(cluster: &Cluster, suspects: &BTreeMap<NodeId, Suspicion>) -> Self {
        let path = |member: cluster_manager::MemberInfo| {
            let works = member.state == State::Alive && suspects.get(&member.node) != Some(&Suspicion::Confirmed);
            (member.life.get(), if works { Path::Works } else { Path::Broken })
        };
        Self(cluster.members().into_iter().map(path).collect())
    }

    pub(super) fn to(&self, process: &Description) -> Path {
        self.0.get(&process.life).copied().unwrap_or(Path::Unknown)
    }
}
