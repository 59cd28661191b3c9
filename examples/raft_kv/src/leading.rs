//! Batches the operations that need the leader. Changes that arrive while one log entry is being written go into the
//! next one together, so many clients cost the disk no more than one. Reads share one confirmation by the other nodes
//! that this node still leads.

use std::sync::Arc;

use cluster_manager::pool::Spawner;
use cluster_raft::openraft::Raft;
use cluster_raft::openraft::error::{CheckIsLeaderError, ClientWriteError, ForwardToLeader, RaftError};
use cluster_raft::{RaftId, RaftNode};
use tokio::sync::{mpsc, oneshot};

use crate::change::{Batch, Nothing, Outcome, Types, Write};

/// Changes that may wait. Further callers wait until there is room.
const WAITING: usize = 1_024;

/// Why a change was not made here.
#[derive(Debug, Clone)]
pub enum Elsewhere {
    /// Another node leads, if any.
    Leader(Option<RaftId>),
    /// This node has failed.
    Failed(String),
}

struct Waiting {
    write: Write,
    reply: oneshot::Sender<Result<Outcome, Elsewhere>>,
}

/// The queue of changes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Writes(mpsc::Sender<Waiting>);

impl Writes {
    /// Handles changes until every clone has been dropped.
    pub fn start(spawner: &Arc<dyn Spawner>, raft: Raft<Types>) -> Self {
        let (sender, mut waiting) = mpsc::channel(WAITING);
        spawner.spawn(Box::pin(async move {
            let mut together = Vec::new();
            while waiting.recv_many(&mut together, WAITING).await > 0 {
                write(&raft, together.drain(..)).await;
            }
        }));
        Self(sender)
    }

    /// Makes a change, and returns once it is acknowledged. If the caller stops waiting, the change may still be made.
    ///
    /// # Errors
    ///
    /// This node does not lead, or stopped leading before the change was confirmed: it may have been applied.
    pub async fn write(&self, write: Write) -> Result<Outcome, Elsewhere> {
        let ended = || Elsewhere::Failed("it is stopping".to_owned());
        let (reply, outcome) = oneshot::channel();
        self.0.send(Waiting { write, reply }).await.map_err(|_stopping| ended())?;
        outcome.await.unwrap_or_else(|_stopping| Err(ended()))
    }
}

/// The queue of reads that wait until this node's state is up to date. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reads(mpsc::Sender<oneshot::Sender<Result<(), Elsewhere>>>);

impl Reads {
    /// Handles reads until every clone has been dropped.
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

    fn confirmed_by<F>(spawner: &Arc<dyn Spawner>, confirm: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), Elsewhere>> + Send,
    {
        let (sender, mut waiting) = mpsc::channel(WAITING);
        spawner.spawn(Box::pin(async move {
            let mut together: Vec<oneshot::Sender<_>> = Vec::new();
            while waiting.recv_many(&mut together, WAITING).await > 0 {
                let leads = confirm().await;
                for reader in together.drain(..) {
                    // The reader may have gone away.
                    let _ = reader.send(leads.clone());
                }
            }
        }));
        Self(sender)
    }

    /// Returns once this node has applied every change that was acknowledged before the call. Cancel safe.
    ///
    /// # Errors
    ///
    /// This node does not lead, or cannot confirm that it does.
    pub async fn up_to_date(&self) -> Result<(), Elsewhere> {
        let ended = || Elsewhere::Failed("it is stopping".to_owned());
        let (reader, up_to_date) = oneshot::channel();
        self.0.send(reader).await.map_err(|_stopping| ended())?;
        up_to_date.await.unwrap_or_else(|_stopping| Err(ended()))
    }
}

fn not_leading(error: RaftError<RaftId, CheckIsLeaderError<RaftId, Nothing>>) -> Elsewhere {
    match error {
        RaftError::APIError(CheckIsLeaderError::ForwardToLeader(to)) => Elsewhere::Leader(to.leader_id),
        RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => Elsewhere::Leader(None),
        RaftError::Fatal(error) => Elsewhere::Failed(error.to_string()),
    }
}

async fn write(raft: &Raft<Types>, together: impl Iterator<Item = Waiting>) {
    let (writes, replies): (Vec<_>, Vec<_>) = together.map(|waiting| (waiting.write, waiting.reply)).unzip();
    let outcomes = match raft.client_write(Batch(writes)).await {
        Ok(written) => written.data.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(elsewhere(error)); replies.len()],
    };
    for (reply, outcome) in replies.into_iter().zip(outcomes) {
        // The client may have gone away.
        let _ = reply.send(outcome);
    }
}

fn elsewhere(error: RaftError<RaftId, ClientWriteError<RaftId, Nothing>>) -> Elsewhere {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, .. })) => {
            Elsewhere::Leader(leader_id)
        }
        other => Elsewhere::Failed(other.to_string()),
    }
}
