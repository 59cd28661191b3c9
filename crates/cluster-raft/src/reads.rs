//! Openraft's linearizable reads, without a lease wherever an early election could break it.
//!
//! These methods hide those of [`Raft`], to which a [`RaftNode`] dereferences.

use openraft::alias::LogIdOf;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::{Linearizer, ReadLogId};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig, ReadPolicy};

use crate::{RaftId, RaftNode};

/// # Reads
///
/// These are openraft's methods. With [early elections](crate::RaftBuilder::early_elections), a leader can be replaced
/// while its lease lasts, so they take `ReadPolicy::LeaseRead` for `ReadIndex`.
///
/// A `LinearizerOption` does not reveal whether it relies on the lease. Pass it to openraft's own method, as in
/// `Raft::ensure_linearizable(&raft, option)`, and turn early elections off if it does.
impl<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>> RaftNode<C, M> {
    /// Waits until this node may answer a read from its state machine; see [`Raft::ensure_linearizable`].
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ensure_linearizable(
        &self,
        policy: ReadPolicy,
    ) -> Result<ReadLogId<C>, RaftError<C, LinearizableReadError<C>>> {
        Raft::ensure_linearizable(self, self.safe(policy)).await
    }

    /// Confirms that this node leads, and leaves the wait to the caller; see [`Raft::get_read_linearizer`].
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_read_linearizer(
        &self,
        policy: ReadPolicy,
    ) -> Result<Linearizer<C>, RaftError<C, LinearizableReadError<C>>> {
        Raft::get_read_linearizer(self, self.safe(policy)).await
    }

    /// The same, with a check of the lease in the caller's task; see [`Raft::get_local_read_linearizer`].
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_local_read_linearizer(
        &self,
        policy: ReadPolicy,
    ) -> Result<Linearizer<C>, RaftError<C, LinearizableReadError<C>>> {
        Raft::get_local_read_linearizer(self, self.safe(policy)).await
    }

    /// The entry that a read must wait for, and the last one that is applied; see [`Raft::get_read_log_id`].
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_read_log_id(
        &self,
        policy: ReadPolicy,
    ) -> Result<(ReadLogId<C>, Option<LogIdOf<C>>), RaftError<C, LinearizableReadError<C>>> {
        Raft::get_read_log_id(self, self.safe(policy)).await
    }

    fn safe(&self, policy: ReadPolicy) -> ReadPolicy {
        if self.has_early_elections() { ReadPolicy::ReadIndex } else { policy }
    }
}
