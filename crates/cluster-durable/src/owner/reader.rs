//! Gathers the look-ups of all shards into one call to the store at a time.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::database::Database;
use super::loaded::{Loaded, moved};
use super::proof::Known;
use crate::store::Lookup;
use crate::wire::Refusal;

/// Each answer may take 1 MiB. Further look-ups wait.
const BATCH_MAX: usize = 128;

type Answer = oneshot::Sender<Result<Option<Bytes>, Refusal>>;

pub(super) struct Reader(mpsc::Sender<((Known, Lookup), Answer)>);

impl Reader {
    /// The future does the reading.
    pub(super) fn new(database: Arc<Database>) -> (Self, impl Future<Output = ()>) {
        let (sender, queue) = mpsc::channel(BATCH_MAX);
        (Self(sender), run(database, queue))
    }

    /// Call it after looking in the journal. `until` bounds only the wait for a place in the next batch.
    pub(super) async fn read(&self, loaded: &Loaded, lookup: Lookup, until: Instant) -> Result<Option<Bytes>, Refusal> {
        let (answer, answered) = oneshot::channel();
        let _ = timeout_at(until, self.0.send(((loaded.known(), lookup), answer)))
            .await
            .map_err(|_elapsed| Refusal::Busy)?;
        answered.await.map_err(|_stopped| moved())?
    }
}

async fn run(database: Arc<Database>, mut queue: mpsc::Receiver<((Known, Lookup), Answer)>) {
    while let Some(first) = queue.recv().await {
        // Requests that have arrived already join the batch.
        tokio::task::yield_now().await;
        let batch = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
        let ((known, lookups), answers): ((Vec<_>, Vec<_>), Vec<_>) = batch.take(BATCH_MAX).unzip();
        database.monitor.count(|stats| stats.lookups += lookups.len() as u64);
        let mut found = database.read(&known, &lookups).await;
        for (index, answer) in answers.into_iter().enumerate() {
            let _ = answer.send(match &mut found {
                Ok(found) => {
                    found[index].take().ok_or_else(|| Refusal::Again("the store's answer was out of date".into()))
                }
                Err(problem) => Err(Refusal::Again(problem.clone())),
            });
        }
    }
}
