//! Aborts the uploads of a client's name that have been unread longest, while a connection has overdrawn that name's
//! memory. Uploads that are being read, even slowly, only wait.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::quic::connection::client_memory::ClientMemory;

/// An upload is unread if none of its waiting data has been read for this long. Between two reads, a sound handler may
/// wait some seconds for a database or a disk.
const UNREAD_AFTER: Duration = Duration::from_secs(10);

/// The uploads of a name are looked at this often, at most, by one connection.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);

pub(super) fn abort_unread(memory: &ClientMemory, now: Instant) {
    let uploads = memory.uploads().into_iter();
    let mut holding = Vec::from_iter(uploads.filter_map(|upload| Some((upload.waiting(now)?, upload))));
    // One with less than half an equal share stays, however old it is: aborting it would free little.
    let len_min = memory.len_of_name() / 2 / holding.len().max(1) as u64;
    holding.retain(|((since, len), _)| now.saturating_duration_since(*since) >= UNREAD_AFTER && *len >= len_min);
    holding.sort_by_key(|((since, _), _)| *since);
    for ((since, _), upload) in holding {
        if memory.settle() == 0 {
            return;
        }
        upload.abort_if_unread(since);
    }
}

/// Counts the aborted uploads of one connection, for the one task that reports them.
#[derive(Debug, Default)]
pub(in crate::quic::connection) struct Aborted {
    count: AtomicU64,
    raised: Notify,
}

impl Aborted {
    pub(super) fn add_one(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.raised.notify_one();
    }

    /// Waits for some, and returns how many there have been since the last call.
    pub(in crate::quic::connection) async fn next(&self) -> u64 {
        loop {
            match self.count.swap(0, Ordering::AcqRel) {
                0 => self.raised.notified().await,
                count => return count,
            }
        }
    }
}
