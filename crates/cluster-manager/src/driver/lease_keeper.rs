//! The loop's side of leases: it passes requests from the callers to the engine, terms back, and records to the disk.

use std::sync::Arc;
use std::time::Duration;

use cluster_failure::lease::Record;
use cluster_types::Instant;

use crate::engine::Engine;
use crate::leading::Leading;
use crate::peer_cache::RecordWriter;

/// A write that takes longer is reported.
const WRITE_SLOW: Duration = Duration::from_secs(5);

/// What wakes the loop for a lease.
pub(super) enum Input {
    Requested,
    Saved(Record),
}

/// Dropping it ends all terms.
pub(crate) struct LeaseKeeper {
    leading: Arc<Leading>,
    /// `None` without a state file.
    writer: Option<RecordWriter>,
    writing_since: Option<Instant>,
    /// The turn of the lease that the callers last saw.
    turn: u64,
}

impl LeaseKeeper {
    pub(crate) const fn new(leading: Arc<Leading>, writer: Option<RecordWriter>) -> Self {
        Self { leading, writer, writing_since: None, turn: 0 }
    }

    pub(super) async fn next_input(&mut self) -> Input {
        let saved = async { self.writer.as_mut()?.saved.recv().await };
        tokio::select! {
            biased;
            Some(record) = saved => Input::Saved(record),
            () = self.leading.requested.notified() => Input::Requested,
        }
    }

    pub(super) fn handle(&mut self, now: Instant, input: Input, engine: &mut Engine) {
        match input {
            Input::Requested => engine.change_lease(now, |lease| self.leading.apply_requests(lease)),
            Input::Saved(record) => {
                self.writing_since = None;
                engine.change_lease(now, |lease| lease.handle_saved(now, record));
            }
        }
    }

    /// Ends a turn of the loop.
    pub(super) fn follow(&mut self, now: Instant, engine: &mut Engine) {
        while let Some(record) = engine.poll_lease_record() {
            match &self.writer {
                Some(writer) => {
                    self.writing_since = Some(now);
                    // There is room for the one record that can be in flight. After the last write of a shutdown it
                    // stays unconfirmed, and nothing is granted by it.
                    let _ = writer.to_save.try_send(record);
                }
                None => engine.change_lease(now, |lease| lease.handle_saved(now, record)),
            }
        }
        let (lease, turn) = engine.lease();
        if std::mem::replace(&mut self.turn, turn) != turn {
            self.leading.follow(now, lease);
        }
    }

    pub(super) fn problem(&self, now: Instant) -> Option<String> {
        let words = "the state file cannot be written, so this node may not vote on leases: check its disk and its log";
        self.writing_since.filter(|since| now.since(*since) > WRITE_SLOW).map(|_| words.to_owned())
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.leading.close();
    }
}
