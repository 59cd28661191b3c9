//! Passes what the other members ask to openraft 0.9.

use std::collections::BTreeSet;

use bytes::Bytes;
use openraft::error::RaftError;
use openraft::{Raft, RaftTypeConfig, Snapshot, SnapshotMeta, Vote};

use crate::RaftId;
use crate::consensus::{Consensus, SnapshotData, Unstored};
use crate::failed::Failed;
use crate::wire::{self, Asked, Unreadable};

impl<C> Consensus for Raft<C>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    type Vote = Vote<RaftId>;
    type Meta = SnapshotMeta<RaftId, C::Node>;
    type Data = Box<C::SnapshotData>;

    async fn answer(&self, speaker: RaftId, body: &[u8]) -> Result<Bytes, Failed> {
        let asked: Asked<C> = Asked::read(body)?;
        if asked.speaker() != speaker {
            return Err(Unreadable::NotItsVote { speaker }.into());
        }
        Ok(match asked {
            Asked::Append(request) => wire::write(&self.append_entries(request).await)?,
            Asked::Vote(request) => wire::write(&self.vote(request).await)?,
        })
    }

    fn chosen(vote: &Self::Vote) -> RaftId {
        vote.leader_id().voted_for().unwrap_or_default()
    }

    fn higher_than(&self, vote: &Self::Vote) -> Option<Self::Vote> {
        Some(self.metrics().borrow().vote).filter(|held| held > vote)
    }

    fn name(meta: &Self::Meta) -> String {
        // Openraft 0.10 leaves the id empty.
        format!("{} {:?}", meta.snapshot_id, meta.last_log_id)
    }

    async fn room(&self) -> Result<Self::Data, Unstored> {
        self.begin_receiving_snapshot().await.map_err(|error| match error {
            RaftError::Fatal(fatal) => Box::new(fatal),
            RaftError::APIError(never) => match never {},
        })
    }

    async fn install(&self, vote: Self::Vote, meta: Self::Meta, snapshot: Self::Data) -> Result<Self::Vote, Unstored> {
        Ok(self.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?.vote)
    }

    fn leader(&self) -> Option<RaftId> {
        self.server_metrics().borrow().current_leader
    }

    fn voters(&self) -> BTreeSet<RaftId> {
        self.server_metrics().borrow().membership_config.voter_ids().collect()
    }

    async fn stand(&self) {
        if let Err(error) = self.trigger().elect().await {
            tracing::debug!(%error, "no election: Raft has ended");
        }
    }

    async fn end(&self) {
        let runs = self.metrics().borrow().running_state.is_ok();
        if runs && let Err(error) = self.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}
