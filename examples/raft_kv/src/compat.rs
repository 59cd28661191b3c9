//! A node on openraft 0.9, for the programs of 0.2.0. A copy of this store does not need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::pool::Spawner;
use cluster_raft::openraft::Raft;
use cluster_raft::openraft::error::{CheckIsLeaderError, ClientWriteError, InitializeError, RaftError};
use cluster_raft::{RaftBuilder, RaftId, RaftNode};

use crate::Failure;
use crate::change::{Batch, Nothing, Outcome, Types};
use crate::consensus::Consensus;
use crate::leading::{Elsewhere, Reads, Writes};
use crate::node::Node;
use crate::protocol::{GROUP, Status};
use crate::store::Store;

/// The interval between two checks for a change of leader.
const LOOK: Duration = Duration::from_millis(20);

impl Node {
    /// Joins the group, and starts serving clients and other nodes.
    ///
    /// # Errors
    /// The node has been started already, or the store cannot be read.
    pub async fn start(cluster: &Cluster, store: &Store) -> Result<Self, Failure> {
        Self::start_as(cluster, store, |builder| builder).await
    }

    /// Like [`start`](Self::start), with other settings for the group.
    ///
    /// # Errors
    /// As [`start`](Self::start), or the settings are invalid.
    pub async fn start_as(
        cluster: &Cluster,
        store: &Store,
        change: impl FnOnce(RaftBuilder) -> RaftBuilder,
    ) -> Result<Self, Failure> {
        let (log, machine) = store.halves();
        let raft = change(RaftBuilder::new(cluster, GROUP)).start(log, machine.clone()).await?;
        let writes = Writes::start(&cluster.spawner(), Raft::clone(&raft));
        let reads = Reads::start_on(&cluster.spawner(), raft.clone());
        Self::serve(cluster, (raft, machine), writes, reads)
    }
}

impl Consensus for RaftNode<Types> {
    fn id(&self) -> RaftId {
        self.id()
    }

    fn cluster(&self) -> Option<Cluster> {
        self.cluster()
    }

    fn leader(&self) -> Option<RaftId> {
        self.metrics().borrow().current_leader
    }

    fn status(&self) -> Status {
        let metrics = self.metrics().borrow().clone();
        Status {
            node: self.id(),
            leader: metrics.current_leader,
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            purged: metrics.purged.map_or(0, |id| id.index),
            voters: metrics.membership_config.membership().voter_ids().collect(),
        }
    }

    async fn found(&self, voters: BTreeMap<RaftId, Nothing>) -> Result<(), Failure> {
        match self.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn deposed(&self, leader: RaftId) {
        while self.leader() == Some(leader) {
            tokio::time::sleep(LOOK).await;
        }
    }

    async fn failed(&self) -> Option<String> {
        let mut metrics = self.metrics();
        let failed = metrics.wait_for(|metrics| metrics.running_state.is_err()).await.ok()?;
        failed.running_state.as_ref().err().map(ToString::to_string)
    }

    async fn stop(&self) {
        self.stop().await;
    }
}

impl Writes {
    /// Handles changes with openraft 0.9, which sends one append at a time, until every clone has been dropped.
    pub fn start(spawner: &Arc<dyn Spawner>, raft: Raft<Types>) -> Self {
        Self::written_by(spawner, 1, move |batch| write(raft.clone(), batch))
    }
}

async fn write(raft: Raft<Types>, batch: Batch) -> Result<Vec<Outcome>, Elsewhere> {
    cluster_raft::Encoding::Auto.check_entry(&batch).map_err(|error| Elsewhere::Failed(error.to_string()))?;
    match raft.client_write(batch).await {
        Ok(written) => Ok(written.data),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => Err(Elsewhere::Leader(to.leader_id)),
        Err(other) => Err(Elsewhere::Failed(other.to_string())),
    }
}

impl Reads {
    /// Handles reads with openraft 0.9 until every clone has been dropped.
    pub fn start_on(spawner: &Arc<dyn Spawner>, raft: RaftNode<Types>) -> Self {
        Self::confirmed_by(spawner, move || {
            let raft = raft.clone();
            async move { raft.ensure_linearizable().await.map(drop).map_err(not_leading) }
        })
    }

    /// Like [`start_on`](Self::start_on), with openraft's own handle.
    #[deprecated(note = "a leader that has restarted can read an old state: use `start_on`")]
    pub fn start(spawner: &Arc<dyn Spawner>, raft: Raft<Types>) -> Self {
        Self::confirmed_by(spawner, move || {
            let raft = raft.clone();
            async move { raft.ensure_linearizable().await.map(drop).map_err(not_leading) }
        })
    }
}

fn not_leading(error: RaftError<RaftId, CheckIsLeaderError<RaftId, Nothing>>) -> Elsewhere {
    match error {
        RaftError::APIError(CheckIsLeaderError::ForwardToLeader(to)) => Elsewhere::Leader(to.leader_id),
        RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => Elsewhere::Leader(None),
        RaftError::Fatal(error) => Elsewhere::Failed(error.to_string()),
    }
}
