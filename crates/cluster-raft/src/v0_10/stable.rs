//! What is particular to the stable releases of openraft 0.10. `alpha.rs` has the same items.

use std::sync::{Arc, OnceLock};

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft_0_10::alias::{LogIdOf, StoredMembershipOf, VoteOf, WatchReceiverOf};
use openraft_0_10::async_runtime::WatchReceiver;
use openraft_0_10::errors::{RPCError, RaftError};
use openraft_0_10::membership::{QuorumSet, RaftMembership};
use openraft_0_10::metrics::RaftServerMetrics;
use openraft_0_10::network::NetSnapshot;
use openraft_0_10::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use openraft_0_10::storage::{RaftLogStorage, RaftStateMachine};
use openraft_0_10::{Config, ConfigError, Raft, RaftNetworkFactory, RaftTypeConfig};

use super::pipeline::Outcome;
use super::wire::Appended;
use crate::RaftId;
use crate::group::Settings;

/// What openraft is told of a single append.
pub(super) type Single<C> = AppendResult<C>;
/// What openraft is told of an append in a stream.
pub(super) type Streamed<C> = AppendResult<C>;

pub(super) const fn whole<C: RaftTypeConfig>(outcome: Streamed<C>) -> Single<C> {
    outcome
}

pub(super) const fn partial<C: RaftTypeConfig>(matched: Option<LogIdOf<C>>) -> Single<C> {
    Ok(matched)
}

/// A follower takes all of an append or nothing, and the sender knows which log ids it has sent.
pub(super) fn reply<C: RaftTypeConfig>(outcome: Single<C>) -> Appended<C> {
    match outcome {
        Ok(_last) => Appended::Success,
        // Without the hint, the leader bisects the log, as earlier versions do.
        Err(AppendError::Conflict { .. }) => Appended::Conflict,
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
    }
}

/// `enable_tick` concerns only heartbeats.
pub(super) const fn may_stand(config: &Config) -> bool {
    config.enable_elect
}

pub(super) fn is_quorum<C: RaftTypeConfig<NodeId = RaftId>>(of: &StoredMembershipOf<C>, members: &[RaftId]) -> bool {
    of.membership().write_quorum_set().is_quorum(members.iter())
}

/// Openraft itself checks that `giver` is the leader that this node follows.
pub(super) async fn add_mandate<C: RaftTypeConfig, M: RaftStateMachine<C>>(
    request: &mut VoteRequest<C>,
    giver: impl Future<Output = Option<VoteOf<C>>>,
    _raft: &Raft<C, M>,
    _settings: Settings,
) {
    request.leadership_transfer_from = giver.await;
}

pub(super) struct Guards<C: RaftTypeConfig> {
    /// Set before Raft runs.
    server: OnceLock<WatchReceiverOf<C, RaftServerMetrics<C>>>,
}

impl<C: RaftTypeConfig> Guards<C> {
    pub(super) fn new() -> Self {
        Self { server: OnceLock::new() }
    }

    /// Builds a Raft that does not run yet, and guards it.
    pub(super) async fn build<M: RaftStateMachine<C>>(
        &self,
        id: C::NodeId,
        config: Arc<Config>,
        network: impl RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = M::SnapshotData>>,
        log: impl RaftLogStorage<C>,
        machine: M,
    ) -> Result<Raft<C, M>, RaftError<C, ConfigError>> {
        let raft = Raft::build(id, config, network, log, machine).await?;
        self.server.get_or_init(|| raft.server_metrics());
        Ok(raft)
    }

    /// Runs a pipeline until this node is deposed or its Raft ends. Openraft would wait for the replies of a silent
    /// member, which keeps the log open and the link in use.
    pub(super) fn around<'a>(
        &self,
        input: impl Stream<Item = AppendEntriesRequest<C>> + Send + 'static,
        pipeline: impl FnOnce(BoxStream<'static, AppendEntriesRequest<C>>) -> BoxStream<'a, Outcome<C>>,
    ) -> BoxStream<'a, Result<Streamed<C>, RPCError<C>>> {
        let outcomes = pipeline(input.boxed()).map_ok(|outcome| outcome.map_err(AppendError::from));
        let Some(mut server) = self.server.get().cloned() else { return outcomes.boxed() };
        // The metrics may not show yet that this node leads.
        let vote = server.borrow_watched().vote.clone();
        let deposed = async move {
            let _or_ended = server.wait_until(move |now| now.vote != vote && !now.state.is_leader()).await;
        };
        outcomes.take_until(deposed).boxed()
    }
}
