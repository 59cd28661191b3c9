//! The sending side: turns the network calls of openraft into requests and streams between members.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use openraft::alias::{SnapshotOf, VoteOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::metrics::RaftServerMetrics;
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{ErrorSubject, ErrorVerb, OptionalSend, RaftNetworkFactory, RaftTypeConfig, StorageError};

use crate::encoding::Choice;
use crate::group::Group;
use crate::mandate::Handovers;
use crate::member::Member;
use crate::pipeline::{Abilities, OwnLog, Pipeline};
use crate::transfer::{self, Pause, Unsent};
use crate::{RaftId, SnapshotData, asking, wire};

/// Tells this node's vote and its role.
type OwnRole<C> = WatchReceiverOf<C, RaftServerMetrics<C>>;

/// The network through which openraft reaches the other members of a group, for snapshots with data of type `D`.
/// Created by [`RaftBuilder`](crate::RaftBuilder).
pub struct Network<C: RaftTypeConfig, D> {
    pub(crate) group: Arc<Group>,
    /// Set before Raft runs.
    pub(crate) own_log: Arc<OnceLock<OwnLog<C>>>,
    /// Set before Raft runs.
    pub(crate) own_role: Arc<OnceLock<OwnRole<C>>>,
    pub(crate) handovers: Arc<Handovers<C>>,
    data: PhantomData<fn(D)>,
}

impl<C: RaftTypeConfig, D> Network<C, D> {
    pub(crate) fn new(group: Arc<Group>) -> Self {
        Self {
            group,
            own_log: Arc::default(),
            own_role: Arc::default(),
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
            own_role: Arc::clone(&self.own_role),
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
            own_role: self.own_role.get().cloned(),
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

/// One other member of the group, as the target of requests.
///
/// Openraft creates these itself. A test can send a request to a member directly:
///
/// ```
/// use cluster_raft::openraft::errors::RPCError;
/// use cluster_raft::openraft::network::RPCOption;
/// use cluster_raft::openraft::raft::VoteRequest;
/// use cluster_raft::openraft::{RaftNetworkFactory, RaftNetworkV2, Vote};
/// use cluster_raft::{Network, Target};
/// use raft_kv::change::{LogTypes, Nothing};
/// use raft_kv::store::Scratch;
/// use std::time::Duration;
/// # use cluster_manager::Cluster;
/// # use raft_kv::{node::Replica, store::Store};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), raft_kv::Failure> {
/// # let dir = tempfile::tempdir()?;
/// # let cluster = Cluster::local("db-1", &Cluster::local_authority("demo")?).start().await?;
/// # let replica = Replica::start(&cluster, &Store::open(dir.path())?).await?;
/// # let raft = replica.raft();
/// let mut network: Network<LogTypes, Scratch> = raft.network();
/// let mut db_2: Target<LogTypes, Scratch> = network.new_client("db-2".parse()?, &Nothing::new()).await;
///
/// let request = VoteRequest::new(Vote::new(1, raft.id()), None);
/// let reply = db_2.vote(request, RPCOption::new(Duration::from_secs(5))).await;
/// assert!(matches!(reply, Err(RPCError::Unreachable(_))), "it is no member of the cluster, which is known at once");
/// # Ok(())
/// # }
/// ```
pub struct Target<C: RaftTypeConfig, D> {
    member: Member,
    abilities: Abilities,
    own_log: Option<OwnLog<C>>,
    own_role: Option<OwnRole<C>>,
    handovers: Arc<Handovers<C>>,
    /// Set if it is for heartbeats. Openraft sends none while it waits for the last one, so a member whose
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
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let last = request.entries.last().map(RaftEntry::log_id).or_else(|| request.prev_log_id.clone());
        let mut matched = None;
        let mut outcomes = self.stream_append(futures_util::stream::iter([request]), option).await?;
        while let Some(outcome) = outcomes.next().await {
            match outcome? {
                Ok(part) if part != last => matched = Some(part),
                whole => return Ok(whole),
            }
        }
        let again = || NetworkError::from_string("the member needs another format: send the append again").into();
        matched.map(Ok).ok_or_else(again)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: futures_util::Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        let to = (&self.member, &mut self.abilities);
        let mut outcomes = Pipeline::new(to, self.own_log.clone(), input.boxed(), option.hard_ttl()).outcomes();
        if let Some(own_role) = self.own_role.clone() {
            // Openraft would wait for the replies of a silent member, which keeps the log open and the link in use.
            outcomes = outcomes.take_until(deposed::<C>(own_role)).boxed();
        }
        if let Some(timeout) = self.heartbeat_timeout {
            outcomes = outcomes.take_until(tokio::time::sleep(timeout)).boxed();
        }
        Box::pin(std::future::ready(Ok(outcomes)))
    }

    async fn vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let reply = self.member.ask(wire::VOTE, &request, option.hard_ttl()).await;
        reply.map_err(|failed| self.member.failed(&failed, RPCTypes::Vote, option.hard_ttl()))
    }

    async fn pre_vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        match self.member.ask(wire::PRE_VOTE, &request, option.hard_ttl()).await {
            // A member of 0.9.0 may run openraft 0.9, which has no pre-vote. It gives its answer in the election
            // itself. If it counted as refusing, this node could never stand while such members are needed for a
            // majority.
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
            Unsent::Refused(fatal) => Unreachable::new(&fatal).into(),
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

/// Completes when this node has lost the lead that it has now, or its Raft has ended.
fn deposed<C: RaftTypeConfig>(mut own_role: OwnRole<C>) -> impl Future<Output = ()> + Send {
    // The metrics may not show yet that this node leads.
    let vote = own_role.borrow_watched().vote.clone();
    async move {
        let _or_ended = own_role.wait_until(move |now| now.vote != vote && !now.state.is_leader()).await;
    }
}
