//! Garbage collection of *receipts*, the rows that remember a request's outcome under its id.
//!
//! A receipt expires by its shard's clock as the store has it, and only a commit advances that clock. So each sweep
//! queues an empty commit for every loaded shard, and then deletes expired receipts in bounded calls.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::owner::context::GroupContext;

pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// These limits keep each call short, since on SQLite the commits wait for it.
const ROWS_MAX: u32 = 5_000;
const SHARDS_MAX: usize = 256;

/// A busy group sweeps in every round. The idle groups of a store take turns, as `is_own_round` says.
pub(crate) async fn run(group: Arc<GroupContext>, is_own_round: impl Fn(usize) -> bool) {
    let mut next = Instant::now() + INTERVAL;
    let mut has_deleted = false;
    for round in 0..=usize::MAX {
        sleep_until(next).await;
        next = Instant::now() + INTERVAL;
        // A group is busy if it has had requests since the last round, or if that round deleted rows. The operator `|`
        // evaluates both sides, so both flags are reset.
        let is_busy = group.commit_queue.take_has_had_requests() | std::mem::take(&mut has_deleted);
        if !is_busy && !is_own_round(round) {
            continue;
        }
        for shards in group.shards.all().chunks(SHARDS_MAX) {
            // A commit stores the clock, and tells an idle owner whether it still reaches the same store.
            shards.iter().for_each(|loaded| drop(group.commit_queue.touch(loaded)));
            let indexes = Vec::from_iter(shards.iter().map(|loaded| loaded.index()));
            while let Ok(count) = group.database.expire(&indexes, ROWS_MAX).await {
                has_deleted |= count > 0;
                if count < ROWS_MAX || Instant::now() >= next {
                    break;
                }
            }
        }
    }
}
