//! Writes and reads in the store's Raft group.

use cluster_raft::RaftNode;
use cluster_raft::openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use cluster_raft::openraft::{Raft, ReadPolicy};

use crate::change::{Batch, LogTypes, Outcome};
use crate::leading::Elsewhere;
use crate::store::Machine;

/// A node's part in the store's Raft group.
pub type Group = RaftNode<LogTypes, Machine>;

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
