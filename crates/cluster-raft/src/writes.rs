//! Openraft's ways of proposing an entry, behind a check that the other members can read it.
//!
//! Once an entry is in the leader's log, nothing after it commits until it is replicated. So this is the only place
//! where one can be refused. These methods hide those of [`Raft`], to which a [`RaftNode`] dereferences.

use openraft::alias::WriteResponderOf;
use openraft::base::BoxStream;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::membership::{RaftMembership, RaftMembershipEditOps};
use openraft::raft::{ClientWriteResponse, Precondition, WriteOption, WriteRequest, WriteResult};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{RaftId, RaftNode, UnreadableEntry};

/// Why a write, or a change of the members, has failed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError<C: RaftTypeConfig, E = ClientWriteError<C>> {
    /// The other members could not read the data as it is, so it was not proposed.
    #[error(transparent)]
    Unreadable(#[from] UnreadableEntry),
    /// Openraft's own error, for example that another member leads.
    #[error(transparent)]
    Raft(#[from] RaftError<C, E>),
}

impl<C: RaftTypeConfig, E> From<Fatal<C>> for WriteError<C, E> {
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

    /// Proposes several entries at once, each with its own responder; see [`Raft::write_many`].
    ///
    /// # Errors
    /// The data is refused, or Raft has stopped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the entries may still be applied.
    pub async fn write_many(
        &self,
        writes: impl IntoIterator<Item = (C::D, Option<WriteResponderOf<C>>)>,
        option: WriteOption<C>,
    ) -> Result<(), WriteError<C>> {
        let writes = Vec::from_iter(writes);
        writes.iter().try_for_each(|(data, _responder)| self.encoding().check_entry(data))?;
        Ok(Raft::write_many(self, writes).with_option(option).await?)
    }
}

/// # Changing the members
///
/// These are openraft's methods, after the same check of the data about members. Only the request of
/// [`Raft::change_membership_with_payload`] cannot be looked into, so check its parts yourself.
impl<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>> RaftNode<C, M> {
    /// Makes these members the first voters; see [`Raft::initialize`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the group may still be initialized.
    pub async fn initialize(&self, members: impl Into<C::Membership>) -> Result<(), WriteError<C, InitializeError<C>>> {
        let members: C::Membership = members.into();
        self.check_members(&members)?;
        Ok(Raft::initialize(self, members).await?)
    }

    /// Adds a member that gets the log, but does not vote; see [`Raft::add_learner`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the member may still be added.
    pub async fn add_learner(
        &self,
        id: RaftId,
        node: C::Node,
        blocking: bool,
    ) -> Result<ClientWriteResponse<C>, WriteError<C>>
    where
        C::MembershipEdit: RaftMembershipEditOps<C::Membership>,
    {
        self.encoding().check_entry(&node)?;
        Ok(Raft::add_learner(self, id, node, blocking).await?)
    }

    /// Changes who votes; see [`Raft::change_membership`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the group may be left with both the old and the new voters. Repeat the call then.
    pub async fn change_membership(
        &self,
        members: impl Into<C::MembershipEdit>,
        retain: bool,
    ) -> Result<ClientWriteResponse<C>, WriteError<C>>
    where
        C::MembershipEdit: Serialize + DeserializeOwned,
    {
        self.change_membership_if(members, retain, []).await
    }

    /// Changes who votes if the preconditions hold; see [`Raft::change_membership_if`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// As [`change_membership`](Self::change_membership).
    pub async fn change_membership_if(
        &self,
        members: impl Into<C::MembershipEdit>,
        retain: bool,
        preconditions: impl IntoIterator<Item = Precondition<C>>,
    ) -> Result<ClientWriteResponse<C>, WriteError<C>>
    where
        C::MembershipEdit: Serialize + DeserializeOwned,
    {
        let members: C::MembershipEdit = members.into();
        self.encoding().check_entry(&members)?;
        Ok(Raft::change_membership_if(self, members, retain, preconditions).await?)
    }

    /// Changes the members in one entry; see [`Raft::append_membership`].
    ///
    /// # Errors
    /// See [`WriteError`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the entry may still be applied.
    pub async fn append_membership(
        &self,
        membership: C::Membership,
        payload: C::Payload,
        preconditions: impl IntoIterator<Item = Precondition<C>>,
    ) -> Result<ClientWriteResponse<C>, WriteError<C>> {
        self.check_members(&membership)?;
        self.encoding().check_entry(&payload)?;
        Ok(Raft::append_membership(self, membership, payload, preconditions).await?)
    }

    /// One by one, because openraft has better errors than its decoder for a membership that is invalid as a whole.
    fn check_members(&self, members: &C::Membership) -> Result<(), UnreadableEntry> {
        let mut members = members.node_ids().filter_map(|id| members.get_node(&id));
        members.try_for_each(|member| self.encoding().check_entry(member.node))
    }
}
