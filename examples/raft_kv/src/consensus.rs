//! What a node asks of its Raft group, and how openraft 0.10 does it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use cluster_manager::Cluster;
use cluster_raft::RaftId;
use cluster_raft::v0_10::RaftNode;
use cluster_raft::v0_10::openraft::async_runtime::WatchReceiver;
use cluster_raft::v0_10::openraft::errors::{ClientWriteError, InitializeError, LinearizableReadError, RaftError};
use cluster_raft::v0_10::openraft::{Raft, ReadPolicy};

use crate::Failure;
use crate::change::{Batch, LogTypes, Nothing, Outcome};
use crate::leading::Elsewhere;
use crate::protocol::Status;
use crate::store::Machine;

/// A node's part in the store's Raft group.
pub type Group = RaftNode<LogTypes, Machine>;

/// A Raft group. It is a trait so that programs of 0.2.0 keep openraft 0.9; a copy of this store needs only [`Group`].
pub trait Consensus: Debug + Clone + Send + Sync + 'static {
    /// This node's id.
    fn id(&self) -> RaftId;

    /// This node's cluster, while it runs.
    fn cluster(&self) -> Option<Cluster>;

    /// The leader, as far as this node knows.
    fn leader(&self) -> Option<RaftId>;

    /// The state of this node.
    fn status(&self) -> Status;

    /// Forms a group from these voters, unless there is one already.
    fn found(&self, voters: BTreeMap<RaftId, Nothing>) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Waits until another node leads, or none.
    fn deposed(&self, leader: RaftId) -> impl Future<Output = ()> + Send;

    /// Waits until Raft has ended, and returns the reason if it is known.
    fn failed(&self) -> impl Future<Output = Option<String>> + Send;

    /// Ends Raft. A leader hands over first, if it can.
    fn stop(&self) -> impl Future<Output = ()> + Send;
}

impl Consensus for Group {
    fn id(&self) -> RaftId {
        self.id()
    }

    fn cluster(&self) -> Option<Cluster> {
        self.cluster()
    }

    fn leader(&self) -> Option<RaftId> {
        self.server_metrics().borrow_watched().current_leader
    }

    fn status(&self) -> Status {
        let metrics = self.metrics().borrow_watched().clone();
        Status {
            node: self.id(),
            leader: metrics.current_leader,
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            purged: metrics.purged.map_or(0, |id| id.index),
            voters: metrics.membership_config.voter_ids().collect(),
        }
    }

    async fn found(&self, voters: BTreeMap<RaftId, Nothing>) -> Result<(), Failure> {
        match self.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn deposed(&self, leader: RaftId) {
        let _or_ended = self.server_metrics().wait_until(|now| now.current_leader != Some(leader)).await;
    }

    async fn failed(&self) -> Option<String> {
        // These change seldom, and end with Raft.
        let _ended = self.server_metrics().wait_until(|_now| false).await;
        self.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string)
    }

    async fn stop(&self) {
        self.stop().await;
    }
}

/// Commits and applies one entry.
///
/// # Errors
/// This node does not lead, or stopped leading before the entry was confirmed: it may have been applied.
pub async fn write(raft: Raft<LogTypes, Machine>, batch: Batch) -> Result<Vec<Outcome>, Elsewhere> {
    cluster_raft::Encoding::Auto.check_entry(&batch).map_err(|error| Elsewhere::Failed(error.to_string()))?;
    match raft.client_write(batch).await {
        Ok(written) => Ok(written.data),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to))) => {
            Err(Elsewhere::Leader(to.leader_id))
        }
        Err(other) => Err(Elsewhere::Failed(other.to_string())),
    }
}

/// Returns once this node has confirmed that it leads, and has applied all that was acknowledged before the call.
pub(crate) async fn confirm(raft: Group) -> Result<(), Elsewhere> {
    raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map(drop).map_err(|error| match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(to)) => Elsewhere::Leader(to.leader_id),
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => Elsewhere::Leader(None),
        RaftError::Fatal(error) => Elsewhere::Failed(error.to_string()),
    })
}
