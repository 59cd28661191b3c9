//! The sending side: turns the network calls of openraft 0.10 into requests and streams between members.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use openraft_0_10::alias::{SnapshotOf, VoteOf};
use openraft_0_10::base::{BoxFuture, BoxStream};
use openraft_0_10::entry::RaftEntry;
use openraft_0_10::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft_0_10::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft_0_10::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft_0_10::{ErrorSubject, ErrorVerb, OptionalSend, RaftNetworkFactory, RaftTypeConfig, StorageError};

use super::mandate::Handovers;
use super::member::Member;
use super::pipeline::{Abilities, OwnLog, Pipeline};
use super::release::{self, Guards};
use super::wire;
use crate::encoding::Choice;
use crate::group::Group;
use crate::transfer::{self, Pause, Unsent};
use crate::{RaftId, SnapshotData, asking};

/// The network through which openraft reaches the other members of a group, for snapshots with data of type `D`.
/// Created by [`RaftBuilder`](super::RaftBuilder).
pub struct Network<C: RaftTypeConfig, D> {
    pub(super) group: Arc<Group>,
    /// Set before Raft runs.
    pub(super) own_log: Arc<OnceLock<OwnLog<C>>>,
    pub(super) guards: Arc<Guards<C>>,
    pub(super) handovers: Arc<Handovers<C>>,
    data: PhantomData<fn(D)>,
}

impl<C: RaftTypeConfig, D> Network<C, D> {
    pub(super) fn new(group: Arc<Group>) -> Self {
        Self {
            group,
            own_log: Arc::default(),
            guards: Arc::new(Guards::new()),
            handovers: Arc::new(Handovers::new()),
            data: PhantomData,
        }
    }
}

impl<C: RaftTypeConfig, D> Clone for Network<C, D> {
    fn clone(&self) -> Self {
        Self {
            group: Arc::clone(&self.group),
            own_log: Arc::clone(&self.own_log),
            guards: Arc::clone(&self.guards),
            handovers: Arc::clone(&self.handovers),
            data: PhantomData,
        }
    }
}

impl<C: RaftTypeConfig, D> fmt::Debug for Network<C, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Network({:?})", self.group.channel)
    }
}

impl<C: RaftTypeConfig<NodeId = RaftId>, D: SnapshotData> RaftNetworkFactory<C> for Network<C, D> {
    type Network = Target<C, D>;

    async fn new_client(&mut self, target: RaftId, _node: &C::Node) -> Target<C, D> {
        Target {
            member: Member::new(&self.group, target),
            abilities: Abilities { choice: Choice::new(self.group.settings.encoding), one_at_a_time: false },
            own_log: self.own_log.get().cloned(),
            guards: Arc::clone(&self.guards),
            handovers: Arc::clone(&self.handovers),
            heartbeat_timeout: None,
            pause: Pause::default(),
            data: PhantomData,
        }
    }

    async fn new_heartbeat_client(&mut self, target: RaftId, node: &C::Node) -> Target<C, D> {
        Target { heartbeat_timeout: Some(self.group.election_timeout_min), ..self.new_client(target, node).await }
    }
}

/// One other member of the group, as the target of requests. Openraft creates these itself.
pub struct Target<C: RaftTypeConfig, D> {
    member: Member,
    abilities: Abilities,
    own_log: Option<OwnLog<C>>,
    guards: Arc<Guards<C>>,
    handovers: Arc<Handovers<C>>,
    /// Set if it is for heartbeats. Stable openraft sends none while it waits for the last one, so a member whose
    /// replies are slow would stand for election.
    heartbeat_timeout: Option<Duration>,
    pause: Pause,
    data: PhantomData<fn(D)>,
}

impl<C: RaftTypeConfig, D> fmt::Debug for Target<C, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Target({})", self.member.id)
    }
}

impl<C: RaftTypeConfig<NodeId = RaftId>, D: SnapshotData> RaftNetworkV2<C> for Target<C, D> {
    type SnapshotData = D;

    /// Openraft itself sends every append through [`stream_append`](Self::stream_append).
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<release::Single<C>, RPCError<C>> {
        let last = request.entries.last().map(RaftEntry::log_id).or_else(|| request.prev_log_id.clone());
        let mut matched = None;
        let mut outcomes = self.stream_append(futures_util::stream::iter([request]), option).await?;
        while let Some(outcome) = outcomes.next().await {
            match outcome? {
                Ok(part) if part != last => matched = Some(part),
                whole => return Ok(release::whole::<C>(whole)),
            }
        }
        let again = || NetworkError::from_string("the member needs another format: send the append again").into();
        matched.map(release::partial::<C>).ok_or_else(again)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<release::Streamed<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: futures_util::Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        let to = (&self.member, &mut self.abilities);
        let pipeline = |input| Pipeline::new(to, self.own_log.clone(), input, option.hard_ttl()).outcomes();
        let mut outcomes = self.guards.around(input, pipeline);
        if let Some(timeout) = self.heartbeat_timeout {
            outcomes = outcomes.take_until(tokio::time::sleep(timeout)).boxed();
        }
        Box::pin(std::future::ready(Ok(outcomes)))
    }

    async fn vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let reply = self.member.ask(crate::wire::VOTE, &request, option.hard_ttl()).await;
        reply.map_err(|failed| self.member.failed(&failed, RPCTypes::Vote, option.hard_ttl()))
    }

    async fn pre_vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        match self.member.ask(wire::PRE_VOTE, &request, option.hard_ttl()).await {
            // A member on 0.9 can be reached, and gives its answer in the election itself.
            Err(failed) if failed.is_unknown(wire::PRE_VOTE) => Ok(VoteResponse::new(request.vote, None, true)),
            reply => reply.map_err(|failed| self.member.failed(&failed, RPCTypes::Vote, option.hard_ttl())),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        self.handovers.note(&request);
        let reply = self.member.ask(wire::LEAD, &request, option.hard_ttl()).await;
        reply.map_err(|failed| self.member.failed(&failed, RPCTypes::TransferLeader, option.hard_ttl()))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        mut snapshot: SnapshotOf<C, D>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let node = self.member.node().map_err(|failed| Unreachable::new(&failed))?;
        let send = async {
            self.pause.over().await;
            let to = (&node, &self.abilities.choice);
            transfer::send(&self.member.group, to, (&vote, &snapshot.meta), &mut snapshot.snapshot).await
        };
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = send => sent,
        };
        self.pause.note(matches!(sent, Err(Unsent::Refused(_))));
        sent.map(SnapshotResponse::new).map_err(|unsent| match unsent {
            Unsent::Unreachable(failed) => Unreachable::new(&failed).into(),
            Unsent::Broken(failed) => NetworkError::new(&failed).into(),
            Unsent::Refused(fatal) => Unreachable::new(&*fatal).into(),
            Unsent::Reading(error) => {
                let subject = ErrorSubject::Snapshot(Some(snapshot.meta.signature()));
                StorageError::from_io_error(subject, ErrorVerb::Read, error).into()
            }
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(asking::delays(&self.member.group)))
    }
}
