//! Guards against three faults of openraft 0.10.0-alpha.37, which its later versions mend.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft_0_10::alias::{LogIdOf, VoteOf};
use openraft_0_10::entry::RaftEntry;
use openraft_0_10::raft::{AppendEntriesRequest, TransferLeaderRequest};
use openraft_0_10::storage::RaftStateMachine;
use openraft_0_10::vote::{RaftLeaderId, RaftTerm, RaftVote};
use openraft_0_10::{Raft, RaftTypeConfig};
use tokio::sync::Notify;

/// How long a successor's request for a vote waits for the leader's word, which it may have overtaken.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(250);

/// Waits until an entry is on this node's disk; `false` if Raft ends first.
type Flushed<C> = Box<dyn Fn(LogIdOf<C>) -> BoxFuture<'static, bool> + Send + Sync>;

pub(super) struct Guards<C: RaftTypeConfig> {
    /// Set before Raft runs, if leaders are restored.
    flushed: OnceLock<Flushed<C>>,
    /// The last handover that this node has announced or was told of. Locked for one read or write.
    handover: Mutex<Option<TransferLeaderRequest<C>>>,
    announced: Notify,
}

impl<C: RaftTypeConfig> Guards<C> {
    pub(super) fn new() -> Self {
        Self { flushed: OnceLock::new(), handover: Mutex::new(None), announced: Notify::new() }
    }

    /// A leader that is restored keeps its term. If it had sent an entry that its own disk then lost, it would use that
    /// log id for another one. `stored` is the last entry at the start, of which openraft reports no flush.
    pub(super) fn flush_before_sending<M: RaftStateMachine<C>>(&self, raft: &Raft<C, M>, stored: Option<LogIdOf<C>>) {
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
    pub(super) fn may_send(&self, request: &AppendEntriesRequest<C>) -> impl Future<Output = bool> + use<C> {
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

    pub(super) fn note_handover(&self, request: &TransferLeaderRequest<C>) {
        *self.handover.lock().unwrap_or_else(PoisonError::into_inner) = Some(request.clone());
        self.announced.notify_waiters();
    }

    /// Whether the leader that this node follows now has asked for this election. Openraft lets the successor of any
    /// leader override a lease, even that of a later one.
    pub(super) async fn is_handed_over<M: RaftStateMachine<C>>(&self, raft: &Raft<C, M>, vote: &VoteOf<C>) -> bool {
        let announced = async {
            loop {
                let announced = self.announced.notified();
                if let Some(leader) = self.predecessor(vote) {
                    return leader;
                }
                announced.await;
            }
        };
        let Ok(leader) = tokio::time::timeout(HANDOVER_TIMEOUT, announced).await else { return false };
        raft.with_raft_state(move |state| *state.vote_ref() == leader).await.unwrap_or(false)
    }

    fn predecessor(&self, vote: &VoteOf<C>) -> Option<VoteOf<C>> {
        let handover = self.handover.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let leader = handover.from_leader();
        let successor = C::LeaderId::new(leader.leader_id().term().next(), handover.to_node_id().clone());
        (successor == *vote.leader_id()).then(|| leader.clone())
    }
}
