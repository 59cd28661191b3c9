//! Deletes the ids that have expired.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::committer::Committer;
use super::database::Database;
use super::loaded::Registry;

const INTERVAL: Duration = Duration::from_secs(5);

/// Keeps each call short, since on SQLite the commits wait for it.
const ROWS_MAX: u32 = 5_000;
const SHARDS_MAX: usize = 256;

pub(super) async fn run(database: Arc<Database>, registry: Arc<Registry>, committer: Arc<Committer>) {
    let mut next = Instant::now() + INTERVAL;
    loop {
        sleep_until(next).await;
        next = Instant::now() + INTERVAL;
        for shards in registry.all().chunks(SHARDS_MAX) {
            // A commit stores the clock, and tells an idle owner whether it still reaches the same store.
            for loaded in shards {
                let _ = committer.confirm(loaded).await;
            }
            let indexes = Vec::from_iter(shards.iter().map(|loaded| loaded.index()));
            while database.expire(&indexes, ROWS_MAX).await == Ok(ROWS_MAX) && Instant::now() < next {}
        }
    }
}
