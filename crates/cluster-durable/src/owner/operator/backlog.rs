//! Counts the *backlog* of this node's shards: the messages that are due and have not been applied.
//!
//! Counting in the store is costly just when the store is busy. So a count is made only on demand, one at a time, and
//! is cached for a multiple of its duration. However often operators ask, they take little of the store's time.

use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::owner::context::GroupContext;
use crate::store::Selection;
use crate::store::calls::bounded;

/// While the oldest message is no later than this, the node has read nearly all that are due.
const LAG_MIN: Duration = Duration::from_secs(1);

/// A count is kept for this many times as long as it took.
const KEPT_FACTOR: u32 = 50;
const KEPT_MIN: Duration = Duration::from_secs(2);

/// A status waits this long for a count, and then shows a lower bound.
const WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct BacklogCounter {
    /// The cached count from the store. It is `None` once it has expired, or if the call has failed.
    count: Mutex<Option<u64>>,
    is_wanted: Notify,
    has_counted: Notify,
}

/// The messages that are due, and have not been applied.
pub(crate) struct Backlog {
    pub(crate) count: u64,
    /// If this is false, the store has not been counted in time, and `count` is only a lower bound.
    pub(crate) is_complete: bool,
}

impl BacklogCounter {
    pub(crate) async fn backlog(&self, group: &GroupContext) -> Backlog {
        // The scheduler knows only the messages that it has read into memory.
        let read = group.scheduler.lock().waiting() as u64;
        if group.scheduler.polled_lag().total <= LAG_MIN && !group.scheduler.lock().holds_messages() {
            return Backlog { count: read, is_complete: true };
        }
        // The future is made before the check, so that it cannot miss a count that ends in between.
        let counted = self.has_counted.notified();
        if self.count.lock().is_none() {
            self.is_wanted.notify_one();
            let _in_time = timeout(WAIT_MAX, counted).await;
        }
        let stored = *self.count.lock();
        Backlog { count: stored.unwrap_or(read), is_complete: stored.is_some() }
    }

    pub(crate) async fn run(&self, group: &GroupContext) {
        let database = &group.database;
        loop {
            self.is_wanted.notified().await;
            let shards = Vec::from_iter(group.shards.all().iter().map(|loaded| loaded.index()));
            // An empty list would stand for all shards.
            if shards.is_empty() {
                continue;
            }
            // Timers and other messages are due by different clocks. The later clock covers both.
            let due_by = Some(database.now().latest());
            let selection = Selection { shards, due_by, wants_count: true, ..Selection::default() };
            let began = Instant::now();
            let selected = bounded(database.store().messages(database.group(), &selection)).await;
            *self.count.lock() = selected.ok().and_then(|selected| selected.count);
            self.has_counted.notify_waiters();
            sleep(KEPT_MIN.max(KEPT_FACTOR * began.elapsed())).await;
            *self.count.lock() = None;
        }
    }
}
