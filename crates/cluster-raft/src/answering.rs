//! Passes what the other members ask to openraft 0.10, and pipelined appends in their order.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, poll_immediate};
use openraft_0_10::alias::{SnapshotMetaOf, VoteOf};
use openraft_0_10::async_runtime::WatchReceiver;
use openraft_0_10::raft::AppendEntriesRequest;
use openraft_0_10::storage::RaftStateMachine;
use openraft_0_10::vote::RaftVote;
use openraft_0_10::{LogIdOptionExt, Raft, RaftTypeConfig, Snapshot};
use tokio::sync::Notify;

use super::mandate::Handovers;
use super::release;
use super::wire::{self, Asked};
use crate::RaftId;
use crate::consensus::{Consensus, SnapshotData, Unstored, unstored};
use crate::failed::Failed;
use crate::group::Group;
use crate::wire::Unreadable;

/// How long an append waits for those before it. Raft then refuses it, and the leader sends it again.
const OVERTAKEN_MAX: Duration = Duration::from_secs(1);

/// Makes an empty place for a snapshot.
pub(super) type Room<D> = Box<dyn Fn() -> BoxFuture<'static, io::Result<D>> + Send + Sync>;

pub(super) struct Answering<C: RaftTypeConfig, M: RaftStateMachine<C>> {
    raft: Raft<C, M>,
    group: Arc<Group>,
    handovers: Arc<Handovers<C>>,
    room: Room<M::SnapshotData>,
    turns: Turns,
}

/// Keeps appends in order: a long request has a stream of its own, so a later one can overtake it. Raft is safe in any
/// order, but refuses an append that leaves a gap.
#[derive(Debug, Default)]
struct Turns {
    /// The index behind the entries that were last passed to Raft.
    next: AtomicU64,
    moved: Notify,
}

impl Turns {
    async fn wait_for(&self, first: u64) {
        let wait = async {
            loop {
                let moved = self.moved.notified();
                if self.next.load(Ordering::Acquire) >= first {
                    return;
                }
                moved.await;
            }
        };
        let _in_time = tokio::time::timeout(OVERTAKEN_MAX, wait).await;
    }

    fn pass(&self, next: u64) {
        self.next.store(next, Ordering::Release);
        self.moved.notify_waiters();
    }
}

impl<C: RaftTypeConfig, M: RaftStateMachine<C>> Answering<C, M> {
    pub(super) fn new(
        raft: Raft<C, M>,
        group: Arc<Group>,
        handovers: Arc<Handovers<C>>,
        room: Room<M::SnapshotData>,
    ) -> Self {
        Self { raft, group, handovers, room, turns: Turns::default() }
    }

    async fn append(&self, request: AppendEntriesRequest<C>, behind: bool) -> Result<Bytes, Failed> {
        let (first, entries) = (request.prev_log_id.next_index(), request.entries.len() as u64);
        if behind {
            self.turns.wait_for(first).await;
        }
        let mut reply = pin!(self.raft.append_entries(request));
        // This puts it into Raft's queue.
        let at_once = poll_immediate(&mut reply).await;
        if entries > 0 {
            self.turns.pass(first.saturating_add(entries));
        }
        let outcome = match at_once {
            Some(reply) => reply,
            None => reply.await,
        };
        wire::write_reply(outcome.map(release::reply::<C>))
    }
}

impl<C, M> Consensus for Answering<C, M>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    type Vote = VoteOf<C>;
    type Meta = SnapshotMetaOf<C>;
    type Data = M::SnapshotData;

    async fn answer(&self, speaker: RaftId, body: &[u8]) -> Result<Bytes, Failed> {
        let asked: Asked<C> = Asked::read(body)?;
        if asked.speaker().is_some_and(|named| named != speaker) {
            return Err(Unreadable::NotItsVote { speaker }.into());
        }
        match asked {
            Asked::Append { request, behind } => self.append(request, behind).await,
            Asked::Vote(mut request, mandate) => {
                if let Some(mandate) = mandate {
                    let giver = self.handovers.giver(mandate, request.vote.clone());
                    release::add_mandate(&mut request, giver, &self.raft, self.group.settings).await;
                }
                wire::write_reply(self.raft.vote(request).await)
            }
            Asked::PreVote(request) => wire::write_reply(self.raft.pre_vote(request).await),
            Asked::Lead(request) => {
                self.handovers.note(&request);
                wire::write_reply(self.raft.handle_transfer_leader(request).await)
            }
            Asked::WouldLead => {
                let runs = self.raft.metrics().borrow_watched().running_state.clone();
                wire::write_reply(runs.map(|()| self.group.may_stand.load(Ordering::Relaxed)))
            }
        }
    }

    fn chosen(vote: &Self::Vote) -> RaftId {
        wire::chosen::<C>(vote)
    }

    fn higher_than(&self, vote: &Self::Vote) -> Option<Self::Vote> {
        let held = self.raft.server_metrics().borrow_watched().vote.clone();
        RaftVote::partial_cmp(&held, vote).is_some_and(std::cmp::Ordering::is_gt).then_some(held)
    }

    fn name(meta: &Self::Meta) -> String {
        format!("{:?}", meta.last_log_id)
    }

    async fn room(&self) -> Result<Self::Data, Unstored> {
        (self.room)().await.map_err(unstored)
    }

    async fn install(&self, vote: Self::Vote, meta: Self::Meta, snapshot: Self::Data) -> Result<Self::Vote, Unstored> {
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        Ok(installed.map_err(|fatal| unstored(io::Error::other(fatal.to_string())))?.vote)
    }

    fn leader(&self) -> Option<RaftId> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    fn voters(&self) -> BTreeSet<RaftId> {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    async fn stand(&self) {
        // Without a pre-vote, which the others would refuse until the former leader's lease is over.
        if let Err(error) = self.raft.trigger().elect(false).await {
            tracing::debug!(%error, "no election: Raft has ended");
        }
    }

    async fn end(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}
