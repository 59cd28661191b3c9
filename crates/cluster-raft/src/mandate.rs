//! Which leader has asked a candidate to stand. Only that leader's lease may be overridden, and a candidate of 0.9.0
//! does not name it if it runs the alpha of openraft 0.10.

use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use openraft::RaftTypeConfig;
use openraft::alias::VoteOf;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::{RaftLeaderId, RaftTerm, RaftVote};
use tokio::sync::Notify;

/// How long a successor's request for a vote waits for the leader's word, which it may have overtaken.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(250);

/// A candidate's claim that a leader has asked for this election.
pub(crate) enum Mandate<C: RaftTypeConfig> {
    From(VoteOf<C>),
    Unnamed,
}

pub(crate) struct Handovers<C: RaftTypeConfig> {
    /// The last handover that this node has announced or was told of. Locked for one read or write.
    last: Mutex<Option<TransferLeaderRequest<C>>>,
    announced: Notify,
}

impl<C: RaftTypeConfig> Handovers<C> {
    pub(crate) fn new() -> Self {
        Self { last: Mutex::new(None), announced: Notify::new() }
    }

    pub(crate) fn note(&self, request: &TransferLeaderRequest<C>) {
        *self.last.lock() = Some(request.clone());
        self.announced.notify_waiters();
    }

    /// The vote of the leader that has given the mandate, if that is known.
    pub(crate) async fn giver(&self, mandate: Mandate<C>, candidate: VoteOf<C>) -> Option<VoteOf<C>> {
        if let Mandate::From(leader) = mandate {
            return Some(leader);
        }
        let announced = async {
            loop {
                let announced = self.announced.notified();
                if let Some(leader) = self.predecessor(&candidate) {
                    return leader;
                }
                announced.await;
            }
        };
        tokio::time::timeout(HANDOVER_TIMEOUT, announced).await.ok()
    }

    fn predecessor(&self, vote: &VoteOf<C>) -> Option<VoteOf<C>> {
        let handover = self.last.lock().clone()?;
        let leader = handover.from_leader();
        let successor = C::LeaderId::new(leader.leader_id().term().next(), handover.to_node_id().clone());
        (successor == *vote.leader_id()).then(|| leader.clone())
    }
}
