//! Passes what the other members ask to openraft, and pipelined appends in their order.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::internal::encoding::Checksum;
use futures_util::future::poll_immediate;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine;
use openraft::{LogIdOptionExt, Raft, RaftTypeConfig};
use tokio::sync::Notify;

use crate::RaftId;
use crate::failed::{Failed, Unreadable};
use crate::group::Group;
use crate::mandate::Handovers;
use crate::wire::{self, Appended, Asked};

/// How long an append waits for those before it. Raft then refuses it, and the leader sends it again.
const OVERTAKEN_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Answering<C: RaftTypeConfig, M: RaftStateMachine<C>> {
    raft: Raft<C, M>,
    group: Arc<Group>,
    handovers: Arc<Handovers<C>>,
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

impl<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>> Answering<C, M> {
    pub(crate) fn new(raft: Raft<C, M>, group: Arc<Group>, handovers: Arc<Handovers<C>>) -> Self {
        Self { raft, group, handovers, turns: Turns::default() }
    }

    pub(crate) async fn answer(
        &self,
        speaker: RaftId,
        body: &[u8],
        checksum: Option<Checksum>,
    ) -> Result<Bytes, Failed> {
        let asked: Asked<C> = Asked::read(body, checksum)?;
        if asked.speaker().is_some_and(|named| named != speaker) {
            return Err(Unreadable::NotItsVote { speaker }.into());
        }
        match asked {
            Asked::Append { request, behind } => self.append(request, behind).await,
            Asked::Vote(mut request, mandate) => {
                if let Some(mandate) = mandate {
                    // Openraft itself checks that this is the leader that it follows.
                    request.leadership_transfer_from = self.handovers.giver(mandate, request.vote.clone()).await;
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
        wire::write_reply(outcome.map(Appended::<C>::from))
    }
}
