//! The sending side: turns openraft's network calls into requests and streams between members.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::NodeId;
use cluster_manager::types::sync::Mutex;
use openraft::error::{
    Fatal, Infallible, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Timeout,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{
    ErrorSubject, ErrorVerb, LogId, OptionalSend, RaftLogId, RaftNetwork, RaftNetworkFactory, RaftTypeConfig, Snapshot,
    StorageError, Vote,
};

use crate::asking::{self, APPEND_TIMEOUT};
use crate::encoding::{Choice, Format};
use crate::failed::Failed;
use crate::group::Group;
use crate::transfer::{self, Unsent};
use crate::wire::{self, Appended, Voted};
use crate::{RaftId, SnapshotData, in_flight};

/// The network through which openraft reaches the other members of a group. Created by
/// [`RaftBuilder`](crate::RaftBuilder).
#[derive(Debug, Clone)]
pub struct Network(pub(crate) Arc<Group>);

impl<C> RaftNetworkFactory<C> for Network
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    type Network = Target;

    async fn new_client(&mut self, target: RaftId, _node: &C::Node) -> Target {
        let (group, choice, pause) =
            (Arc::clone(&self.0), Choice::new(self.0.settings.encoding), transfer::Pause::default());
        Target { group, id: target, node: target.node(), append: Mutex::default(), choice, pause }
    }
}

/// One other member of the group, as the target of requests.
///
/// Openraft creates these itself. A test can send a request to a member directly:
///
/// ```
/// use cluster_manager::{Channel, Cluster};
/// use cluster_raft::openraft::error::RPCError;
/// use cluster_raft::openraft::network::RPCOption;
/// use cluster_raft::openraft::raft::VoteRequest;
/// use cluster_raft::openraft::{RaftNetwork, RaftNetworkFactory, Vote};
/// use cluster_raft::{Network, RaftBuilder, Target};
/// use raft_kv::change::{Nothing, Types};
/// # use raft_kv::store::Store;
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let cluster = Cluster::local("db-1", &Cluster::local_authority("demo")?).start().await?;
/// # let (log, machine) = Store::open(dir.path())?.halves();
/// let raft = RaftBuilder::new(&cluster, Channel(20)).start::<Types, _, _>(log, machine).await?;
/// let mut network: Network = raft.network();
/// let (id, about) = ("db-2".parse()?, Nothing::new());
/// let mut db_2: Target = RaftNetworkFactory::<Types>::new_client(&mut network, id, &about).await;
///
/// let request = VoteRequest::new(Vote::new(1, raft.id()), None);
/// let reply = RaftNetwork::<Types>::vote(&mut db_2, request, RPCOption::new(Duration::from_secs(5))).await;
/// assert!(matches!(reply, Err(RPCError::Unreachable(_))), "it is no member of the cluster, which is known at once");
/// # Ok(())
/// # }
/// ```
pub struct Target {
    group: Arc<Group>,
    id: RaftId,
    /// `None` if the id is not a valid member name.
    node: Option<NodeId>,
    /// An append that takes longer than openraft waits: see [`Append`]. Locked only briefly; the mutex makes this type
    /// `Sync`.
    append: Mutex<Option<Append>>,
    choice: Choice,
    pause: transfer::Pause,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Target({})", self.id)
    }
}

/// An append in flight. Openraft gives up an append after one heartbeat interval and asks for the same one again. A
/// large entry on a slow link would never arrive in that time, so the append continues, and each repeated call sends a
/// heartbeat alongside it.
struct Append {
    vote: Vote<RaftId>,
    previous: Option<LogId<RaftId>>,
    last: LogId<RaftId>,
    entries: usize,
    reply: Pin<Box<dyn Future<Output = Result<Bytes, Failed>> + Send>>,
}

impl Append {
    fn is_part_of<C: RaftTypeConfig<NodeId = RaftId>>(&self, request: &AppendEntriesRequest<C>) -> bool {
        let last = request.entries.get(self.entries.saturating_sub(1)).map(|entry| *entry.get_log_id());
        (self.vote, self.previous, Some(self.last)) == (request.vote, request.prev_log_id, last)
    }
}

impl Target {
    fn node(&self) -> Result<NodeId, Failed> {
        self.node.clone().ok_or(Failed::NoName(self.id))
    }

    /// Starts an append with as many entries as fit, but at least one.
    fn begin<C: RaftTypeConfig<NodeId = RaftId>>(&self, request: &AppendEntriesRequest<C>) -> Result<Append, Failed> {
        let (body, entries) = wire::append(request, self.choice.format())?;
        let last = request.entries.get(entries.saturating_sub(1)).map(|entry| *entry.get_log_id()).unwrap_or_default();
        self.group.traffic.note_append(entries, body.len());
        let asked = asking::ask(Arc::clone(&self.group), self.node()?, body, APPEND_TIMEOUT);
        let reply = Box::pin(in_flight::begin_for(&*self.group.cluster()?.spawner(), asked));
        Ok(Append { vote: request.vote, previous: request.prev_log_id, last, entries, reply })
    }

    /// Sends the entries, or goes on waiting for the append that has the first of them.
    async fn append<C: RaftTypeConfig<NodeId = RaftId>>(
        &self,
        request: &AppendEntriesRequest<C>,
        timeout: Duration,
    ) -> Result<Appended, Failed> {
        let in_flight = self.append.lock().take();
        let in_flight = in_flight.filter(|append| append.is_part_of(request));
        let goes_on = in_flight.is_some();
        let append = in_flight.map_or_else(|| self.begin(request), Ok)?;
        let part = (append.entries < request.entries.len()).then_some(append.last);
        // If openraft drops this future, the append is kept for the next call.
        let mut append = Kept { slot: &self.append, append: Some(append) };
        let reply = tokio::select! {
            biased;
            reply = append.reply() => reply,
            higher = self.beat(request, timeout), if goes_on => return Ok(Ok(higher)),
        };
        append.append = None;
        Ok(match wire::read(&reply?)? {
            Ok(AppendEntriesResponse::Success) if part.is_some() => Ok(AppendEntriesResponse::PartialSuccess(part)),
            reply => reply,
        })
    }

    /// Sends an append without its entries, to show that the leader is alive.
    async fn heartbeat<C: RaftTypeConfig<NodeId = RaftId>>(
        &self,
        request: &AppendEntriesRequest<C>,
        timeout: Duration,
    ) -> Result<Appended, Failed> {
        let AppendEntriesRequest { vote, prev_log_id, leader_commit, .. } = request;
        let (vote, prev_log_id, leader_commit) = (*vote, *prev_log_id, *leader_commit);
        let empty = AppendEntriesRequest::<C> { vote, prev_log_id, leader_commit, entries: Vec::new() };
        let (body, entries) = wire::append(&empty, Format::Postcard)?;
        self.group.traffic.note_append(entries, body.len());
        let asked = asking::ask(Arc::clone(&self.group), self.node()?, body, timeout.max(in_flight::BEAT_TIMEOUT));
        let spawner = self.group.cluster()?.spawner();
        in_flight::begin(&*spawner, async move { Ok(wire::read(&asked.await?)?) }).await
    }

    /// Sends a heartbeat alongside an append. Returns only if the peer has seen a higher vote, so there may be another
    /// leader.
    async fn beat<C: RaftTypeConfig<NodeId = RaftId>>(
        &self,
        request: &AppendEntriesRequest<C>,
        timeout: Duration,
    ) -> AppendEntriesResponse<RaftId> {
        match self.heartbeat(request, timeout).await {
            Ok(Ok(higher @ AppendEntriesResponse::HigherVote(_))) => higher,
            _ => std::future::pending().await,
        }
    }

    /// Openraft sends no heartbeats while it waits for a snapshot, and the member would stand for election.
    async fn keep_beating<C: RaftTypeConfig<NodeId = RaftId>>(&self, vote: Vote<RaftId>) {
        let empty = AppendEntriesRequest::<C> { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
        let pause = self.group.election_timeout_min / 3;
        loop {
            // The snapshot that follows learns of a higher vote.
            let _ = tokio::join!(self.heartbeat(&empty, pause), tokio::time::sleep(pause));
        }
    }

    fn failed<C, E>(
        &self,
        failed: &Failed,
        action: RPCTypes,
        timeout: Duration,
    ) -> RPCError<RaftId, C::Node, RaftError<RaftId, E>>
    where
        C: RaftTypeConfig<NodeId = RaftId>,
        E: std::error::Error,
    {
        self.group.traffic.note_failure();
        if failed.is_timeout() {
            RPCError::Timeout(Timeout { action, id: self.group.id, target: self.id, timeout })
        } else if failed.is_of_the_link() {
            RPCError::Network(NetworkError::new(failed))
        } else {
            RPCError::Unreachable(Unreachable::new(failed))
        }
    }

    #[expect(clippy::result_large_err, reason = "openraft's own error, as its trait wants it")]
    fn remote<C, T, E>(&self, reply: Result<T, RaftError<RaftId, E>>) -> Rpc<T, C, E>
    where
        C: RaftTypeConfig<NodeId = RaftId>,
        E: std::error::Error,
    {
        reply.map_err(|error| RPCError::RemoteError(RemoteError::new(self.id, error)))
    }
}

type Rpc<T, C, E = Infallible> = Result<T, RPCError<RaftId, <C as RaftTypeConfig>::Node, RaftError<RaftId, E>>>;

impl<C> RaftNetwork<C> for Target
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<RaftId>, C> {
        let timeout = option.hard_ttl();
        let failed = |failed| self.failed::<C, _>(&failed, RPCTypes::AppendEntries, timeout);
        self.group.hearing.may_lead(self.group.id).map_err(|unheard| failed(unheard.into()))?;
        if request.entries.is_empty() {
            let reply = self.heartbeat(&request, timeout).await.map_err(failed)?;
            return self.remote::<C, _, _>(reply);
        }
        loop {
            match self.append(&request, timeout).await {
                Ok(reply) => return self.remote::<C, _, _>(reply),
                Err(error) if !error.is_of_the_format() => return Err(failed(error)),
                Err(_) if self.choice.fall_back() => {}
                Err(error) => return Err(failed(Failed::Types(error.into()))),
            }
        }
    }

    async fn vote(&mut self, request: VoteRequest<RaftId>, option: RPCOption) -> Rpc<VoteResponse<RaftId>, C> {
        let timeout = option.hard_ttl();
        let asked = async {
            let body = wire::request(wire::VOTE, &request)?;
            let reply = asking::ask(Arc::clone(&self.group), self.node()?, body, timeout).await?;
            Ok(wire::read::<Voted>(&reply)?)
        };
        let reply = asked.await.map_err(|failed: Failed| self.failed::<C, _>(&failed, RPCTypes::Vote, timeout))?;
        self.remote::<C, _, _>(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<RaftId>,
        Snapshot { meta, mut snapshot }: Snapshot<C>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftId>, StreamingError<C, Fatal<RaftId>>> {
        let node = self.node().map_err(|failed| Unreachable::new(&failed))?;
        let send = async {
            tokio::select! {
                biased;
                () = self.pause.over() => {}
                () = self.keep_beating::<C>(vote) => {}
            }
            let sent = transfer::send(&self.group, (&node, &self.choice), (&vote, &meta), &mut *snapshot).await;
            sent.map(SnapshotResponse::new).map_err(|unsent| match unsent {
                Unsent::Unreachable(failed) => Unreachable::new(&failed).into(),
                Unsent::Broken(failed) => NetworkError::new(&failed).into(),
                Unsent::Refused(fatal) => RemoteError::new(self.id, *fatal).into(),
                Unsent::Reading(error) => {
                    StorageError::from_io_error(ErrorSubject::Snapshot(Some(meta.signature())), ErrorVerb::Read, error)
                        .into()
                }
            })
        };
        let sent = tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => sent,
        };
        self.pause.note(matches!(sent, Err(StreamingError::RemoteError(_))));
        sent
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(asking::delays(&self.group))
    }
}

/// Puts an append back into its slot on drop, unless it was taken out.
struct Kept<'a> {
    slot: &'a Mutex<Option<Append>>,
    append: Option<Append>,
}

impl Kept<'_> {
    async fn reply(&mut self) -> Result<Bytes, Failed> {
        match &mut self.append {
            Some(append) => append.reply.as_mut().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Kept<'_> {
    fn drop(&mut self) {
        if let Some(append) = self.append.take() {
            *self.slot.lock() = Some(append);
        }
    }
}
