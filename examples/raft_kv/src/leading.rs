//! Batches the operations that need the leader. Changes that arrive while one log entry is being written go into the
//! next one together, so many clients cost the disk no more than one. Reads share one confirmation by the other nodes
//! that this node still leads.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::Spawner;
use cluster_raft::RaftId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::change::{Batch, Outcome, Write};

/// Changes that may wait. Further callers wait until there is room.
const WAITING: usize = 1_024;

/// Entries that a leader commits at the same time.
const IN_FLIGHT: usize = 8;

/// How long after one entry the next may begin, while the first is not committed yet. Each entry costs every node a
/// sync, so it pays only on a path that takes longer than that.
const PACE: Duration = Duration::from_millis(2);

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
    /// Handles changes until every clone has been dropped. `commit` commits and applies an entry; up to eight of its
    /// calls run at a time.
    pub fn written_by<F>(spawner: &Arc<dyn Spawner>, commit: impl Fn(Batch) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Vec<Outcome>, Elsewhere>> + Send + 'static,
    {
        let (sender, mut waiting) = mpsc::channel::<Waiting>(WAITING);
        spawner.spawn(Box::pin(async move {
            let (mut together, mut entries, mut due) = (Vec::new(), FuturesUnordered::new(), Instant::now());
            loop {
                let (is_idle, has_room) = (entries.is_empty(), entries.len() < IN_FLIGHT);
                let gather = async {
                    if !is_idle {
                        tokio::time::sleep_until(due).await;
                    }
                    waiting.recv_many(&mut together, WAITING).await
                };
                tokio::select! {
                    biased;
                    Some(()) = entries.next() => {}
                    1.. = gather, if is_idle || has_room => {
                        let (writes, replies) = together.drain(..).map(|one| (one.write, one.reply)).unzip();
                        entries.push(answer(commit(Batch(writes)), replies));
                        due = Instant::now() + PACE;
                    }
                    else => return,
                }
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
    pub(crate) fn confirmed_by<F>(spawner: &Arc<dyn Spawner>, confirm: impl Fn() -> F + Send + 'static) -> Self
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

async fn answer(
    committed: impl Future<Output = Result<Vec<Outcome>, Elsewhere>>,
    replies: Vec<oneshot::Sender<Result<Outcome, Elsewhere>>>,
) {
    let outcomes = match committed.await {
        Ok(outcomes) => outcomes.into_iter().map(Ok).collect(),
        Err(elsewhere) => vec![Err(elsewhere); replies.len()],
    };
    for (reply, outcome) in replies.into_iter().zip(outcomes) {
        // The client may have gone away.
        let _ = reply.send(outcome);
    }
}
