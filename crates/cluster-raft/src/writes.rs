//! Openraft's ways of proposing an entry, behind a check that the other members can read it.
//!
//! Once an entry is in the leader's log, nothing after it commits until it is replicated. So this is the only place
//! where one can be refused. These methods hide those of [`Raft`], to which a [`RaftNode`] dereferences.

use openraft::alias::WriteResponderOf;
use openraft::base::BoxStream;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::raft::{ClientWriteResponse, WriteManyRequest, WriteOption, WriteRequest, WriteResult};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig};

use crate::{RaftId, RaftNode, UnreadableEntry};

/// Why a write has failed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError<C: RaftTypeConfig> {
    /// The other members could not read the data as it is, so it was not proposed.
    #[error(transparent)]
    Unreadable(#[from] UnreadableEntry),
    /// Openraft's own error, for example that another member leads.
    #[error(transparent)]
    Raft(#[from] RaftError<C, ClientWriteError<C>>),
}

impl<C: RaftTypeConfig> From<Fatal<C>> for WriteError<C> {
    fn from(fatal: Fatal<C>) -> Self {
        Self::Raft(RaftError::Fatal(fatal))
    }
}

/// # Writes
///
/// These are openraft's methods, after a [check of the data](crate::Encoding::check_entry). If one value of a batch is
/// refused, none is proposed.
impl<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>> RaftNode<C, M> {
    /// Commits and applies an entry; see [`Raft::client_write`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the entry may still be applied.
    pub async fn client_write(&self, data: C::D) -> Result<ClientWriteResponse<C>, WriteError<C>> {
        self.encoding().check_entry(&data)?;
        Ok(Raft::client_write(self, data).await?)
    }

    /// Proposes an entry without waiting for its result; see [`Raft::client_write_ff`].
    ///
    /// # Errors
    /// The data is refused, or Raft has stopped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the entry may still be applied.
    pub async fn client_write_ff(
        &self,
        data: C::D,
        responder: Option<WriteResponderOf<C>>,
    ) -> Result<(), WriteError<C>> {
        self.encoding().check_entry(&data)?;
        Ok(Raft::client_write_ff(self, data, responder).await?)
    }

    /// Proposes several entries at once; see [`Raft::client_write_many`].
    ///
    /// # Errors
    /// The data is refused, or Raft has stopped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the entries may still be applied.
    pub async fn client_write_many(
        &self,
        data: impl IntoIterator<Item = C::D>,
        option: WriteOption<C>,
    ) -> Result<BoxStream<'static, Result<WriteResult<C>, Fatal<C>>>, WriteError<C>> {
        let data = Vec::from_iter(data);
        data.iter().try_for_each(|data| self.encoding().check_entry(data))?;
        Ok(Raft::client_write_many(self, data, option).await?)
    }

    /// Begins a write with options; see [`Raft::write`].
    ///
    /// # Errors
    /// The data is refused.
    pub fn write(
        &self,
        data: C::D,
    ) -> Result<WriteRequest<'_, C, impl Future<Output = Result<(), Fatal<C>>> + Send>, UnreadableEntry> {
        self.encoding().check_entry(&data)?;
        Ok(Raft::write(self, data))
    }

    /// Begins a batch of writes with options; see [`Raft::write_many`]. What is added to the result is not checked.
    ///
    /// # Errors
    /// The data is refused.
    pub fn write_many(
        &self,
        writes: impl IntoIterator<Item = (C::D, Option<WriteResponderOf<C>>)>,
    ) -> Result<WriteManyRequest<'_, C, impl Future<Output = Result<(), Fatal<C>>> + Send>, UnreadableEntry> {
        let writes = Vec::from_iter(writes);
        writes.iter().try_for_each(|(data, _responder)| self.encoding().check_entry(data))?;
        Ok(Raft::write_many(self, writes))
    }
}
