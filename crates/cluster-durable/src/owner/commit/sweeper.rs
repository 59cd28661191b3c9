//! Deletes the ids that have expired.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::owner::database::Database;
use crate::owner::messages::poller::Poller;
use crate::owner::shard::commit_queue::CommitQueue;
use crate::owner::shard::loaded::LoadedShards;

pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// Keeps each call short, since on SQLite the commits wait for it.
const ROWS_MAX: u32 = 5_000;
const SHARDS_MAX: usize = 256;

/// The idle groups of a store take turns, and `place` is that of this one.
pub(crate) async fn run(
    database: Arc<Database>,
    registry: Arc<LoadedShards>,
    committer: Arc<CommitQueue>,
    (poller, place): (Arc<Poller>, usize),
) {
    let mut next = Instant::now() + INTERVAL;
    let mut has_deleted = false;
    for round in 0_usize.. {
        sleep_until(next).await;
        next = Instant::now() + INTERVAL;
        let is_busy = committer.take_has_had_requests() | std::mem::take(&mut has_deleted);
        if !is_busy && round % poller.groups() != place {
            continue;
        }
        for shards in registry.all().chunks(SHARDS_MAX) {
            // A commit stores the clock, and tells an idle owner whether it still reaches the same store.
            shards.iter().for_each(|loaded| drop(committer.touch(loaded)));
            let indexes = Vec::from_iter(shards.iter().map(|loaded| loaded.index()));
            while let Ok(count) = database.expire(&indexes, ROWS_MAX).await {
                has_deleted |= count > 0;
                if count < ROWS_MAX || Instant::now() >= next {
                    break;
                }
            }
        }
    }
}
