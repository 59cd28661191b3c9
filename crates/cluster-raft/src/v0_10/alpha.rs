//! What is particular to openraft 0.10.0-alpha.37, with guards against three faults that its later versions mend.
//! `stable.rs` has the same items.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft_0_10::alias::{LogIdOf, StoredMembershipOf, VoteOf};
use openraft_0_10::entry::RaftEntry;
use openraft_0_10::errors::{RPCError, RaftError};
use openraft_0_10::network::NetSnapshot;
use openraft_0_10::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult, VoteRequest};
use openraft_0_10::storage::{RaftLogStorage, RaftStateMachine};
use openraft_0_10::vote::{RaftLeaderId, RaftVote};
use openraft_0_10::{Config, ConfigError, Raft, RaftNetworkFactory, RaftTypeConfig};

use super::pipeline::Outcome;
use super::wire::Appended;
use crate::RaftId;
use crate::group::Settings;
use crate::hearing::is_majority;

/// What openraft is told of a single append.
pub(super) type Single<C> = AppendEntriesResponse<C>;
/// What openraft is told of an append in a stream.
pub(super) type Streamed<C> = StreamAppendResult<C>;

pub(super) fn whole<C: RaftTypeConfig>(outcome: Streamed<C>) -> Single<C> {
    outcome.into()
}

pub(super) const fn partial<C: RaftTypeConfig>(matched: Option<LogIdOf<C>>) -> Single<C> {
    Single::PartialSuccess(matched)
}

pub(super) fn reply<C: RaftTypeConfig>(outcome: Single<C>) -> Appended<C> {
    match outcome {
        Single::Success => Appended::Success,
        Single::PartialSuccess(matched) => Appended::PartialSuccess(matched),
        Single::Conflict => Appended::Conflict,
        Single::HigherVote(vote) => Appended::HigherVote(vote),
    }
}

/// Without its ticks, openraft never stands by itself.
pub(super) const fn may_stand(config: &Config) -> bool {
    config.enable_elect && config.enable_tick
}

pub(super) fn is_quorum<C: RaftTypeConfig<NodeId = RaftId>>(of: &StoredMembershipOf<C>, members: &[RaftId]) -> bool {
    is_majority(of.membership().get_joint_config(), members)
}

/// Lets a successor override the lease if `giver` is the leader that this node follows now. Openraft lets the successor
/// of any leader override a lease, even that of a later one.
pub(super) async fn add_mandate<C: RaftTypeConfig, M: RaftStateMachine<C>>(
    request: &mut VoteRequest<C>,
    giver: impl Future<Output = Option<VoteOf<C>>>,
    raft: &Raft<C, M>,
    settings: Settings,
) {
    // With early elections, nobody may rely on a lease.
    if settings.early_elections {
        request.leadership_transfer = true;
    } else if let Some(leader) = giver.await {
        let follows = raft.with_raft_state(move |state| *state.vote_ref() == leader);
        request.leadership_transfer = follows.await.unwrap_or(false);
    }
}

/// Waits until an entry is on this node's disk; `false` if Raft ends first.
type Flushed<C> = Box<dyn Fn(LogIdOf<C>) -> BoxFuture<'static, bool> + Send + Sync>;

pub(super) struct Guards<C: RaftTypeConfig> {
    /// Set before Raft runs, if leaders are restored.
    flushed: OnceLock<Flushed<C>>,
}

impl<C: RaftTypeConfig> Guards<C> {
    pub(super) fn new() -> Self {
        Self { flushed: OnceLock::new() }
    }

    /// Builds a Raft that does not run yet, and guards it.
    pub(super) async fn build<M: RaftStateMachine<C>>(
        &self,
        id: C::NodeId,
        config: Arc<Config>,
        network: impl RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = M::SnapshotData>>,
        mut log: impl RaftLogStorage<C>,
        machine: M,
    ) -> Result<Raft<C, M>, RaftError<C, ConfigError>> {
        let restores = config.enable_leader_restore == Some(true);
        // Raft reads it again, and reports a failure.
        let stored = if restores { log.get_log_state().await.ok() } else { None };
        let raft = Raft::build(id, config, network, log, machine).await?;
        if restores {
            self.flush_before_sending(&raft, stored.and_then(|state| state.last_log_id));
        }
        Ok(raft)
    }

    /// Runs a pipeline on the appends that may be sent.
    pub(super) fn around<'a>(
        self: &Arc<Self>,
        input: impl Stream<Item = AppendEntriesRequest<C>> + Send + 'static,
        pipeline: impl FnOnce(BoxStream<'static, AppendEntriesRequest<C>>) -> BoxStream<'a, Outcome<C>>,
    ) -> BoxStream<'a, Result<Streamed<C>, RPCError<C>>> {
        let guards = Arc::clone(self);
        pipeline(input.take_while(move |request| guards.may_send(request)).boxed())
    }

    /// A leader that is restored keeps its term. If it had sent an entry that its own disk then lost, it would use that
    /// log id for another one. `stored` is the last entry at the start, of which openraft reports no flush.
    fn flush_before_sending<M: RaftStateMachine<C>>(&self, raft: &Raft<C, M>, stored: Option<LogIdOf<C>>) {
        let progress = raft.watch_log_progress();
        let flushed = move |entry| {
            let entry = Some(entry);
            let is_stored = entry <= stored;
            let mut progress = progress.clone();
            async move {
                is_stored
                    || progress
                        .wait_until(move |at| at.as_ref().is_some_and(|at| at.last_log_id >= entry))
                        .await
                        .is_ok()
            }
            .boxed()
        };
        self.flushed.get_or_init(|| Box::new(flushed));
    }

    /// Waits until an append may be sent; `false` if it never may.
    fn may_send(&self, request: &AppendEntriesRequest<C>) -> impl Future<Output = bool> + use<C> {
        // Openraft reads the commit after it has checked that it leads. With the commit of a later leader, a follower
        // would apply entries that were overwritten.
        let leader = request.vote.leader_id().to_committed();
        let is_current = request.leader_commit.as_ref().is_none_or(|commit| *commit.committed_leader_id() <= leader);
        let flushed = self.flushed.get().zip(request.entries.last()).map(|(flushed, last)| flushed(last.log_id()));
        async move {
            match flushed {
                Some(flushed) if is_current => flushed.await,
                _ => is_current,
            }
        }
    }
}
