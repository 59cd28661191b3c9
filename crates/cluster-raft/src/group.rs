//! One Raft group, as seen by a node that takes part in it.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Channel, Cluster, MessageError, WeakCluster};

use crate::hearing::Hearing;
use crate::traffic::Traffic;
use crate::{Encoding, RaftId};

/// State shared by the sending and the receiving side.
#[derive(Debug)]
pub(crate) struct Group {
    /// A weak reference, because Raft's tasks hold the group and must not keep the node alive.
    pub(crate) cluster: WeakCluster,
    pub(crate) id: RaftId,
    pub(crate) channel: Channel,
    /// Limit for sending snapshots, in bytes per second.
    pub(crate) snapshot_rate: Option<u64>,
    pub(crate) encoding: Encoding,
    /// How long a follower waits for its leader, at least.
    pub(crate) election_timeout_min: Duration,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) hearing: Hearing,
}

impl Group {
    pub(crate) fn cluster(&self) -> Result<Cluster, MessageError> {
        self.cluster.upgrade().ok_or(MessageError::ShuttingDown)
    }
}
