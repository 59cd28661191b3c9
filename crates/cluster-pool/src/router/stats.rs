//! The router's counters, and the snapshot of them that applications read. A new counter needs a field in both, and a
//! line in [`Router::stats`]. It becomes a metric only through a row in `report/metrics/table.rs` of `cluster-manager`.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{Router, Stall};

/// The live counters. Each means what the field of [`RouterStats`] with its name does. There are three exceptions:
///
/// - A message or request with an order key that finds no memory counts as `refused`, not as `overloaded`.
/// - If a request has an order key, a reply that is longer than the requester accepts is not in `replies_too_long`.
/// - A message whose handler returns `HandlerError::Overloaded` counts as `overloaded`, like a request.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) messages: AtomicU64,
    pub(super) requests: AtomicU64,
    pub(super) calls: AtomicU64,
    pub(super) cancelled: AtomicU64,
    pub(super) cut_short: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) panics: AtomicU64,
    pub(super) violations: AtomicU64,
    pub(super) replies_too_long: AtomicU64,
    pub(super) blocked: AtomicU64,
    pub(super) overloaded: AtomicU64,
    pub(super) unknown: AtomicU64,
}

pub(super) fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A router's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouterStats {
    /// Messages passed to a handler or an inbox.
    pub messages: u64,
    /// Requests accepted for a handler.
    pub requests: u64,
    /// Streaming calls accepted for a handler.
    pub calls: u64,
    /// Requests and streams given up before they were done, by the requester or at their deadline.
    pub cancelled: u64,
    /// Handlers of requests that were dropped because they still ran 30 s after their callers had gone.
    pub cut_short: u64,
    /// Messages, requests and streams that were refused: they had no handler, a handler rejected them, they were too
    /// long, or a client sent them to a channel that is closed to clients.
    pub refused: u64,
    /// Messages, requests and streaming calls whose handler returned [`HandlerError::Failed`](crate::HandlerError::Failed).
    pub failures: u64,
    /// Handlers that panicked.
    pub panics: u64,
    /// Streams that violated the protocol.
    pub violations: u64,
    /// Replies that were too long to send. Their requesters got
    /// [`PeerError::ReplyTooLong`](crate::peer::PeerError::ReplyTooLong).
    pub replies_too_long: u64,
    /// How often a handler held its thread for 100 ms or more, by blocking or by computing. Everything else on that
    /// thread had to wait.
    pub blocked: u64,
    /// Frames and streams of a kind that this version does not know. They are skipped or refused, and are no error.
    pub unknown: u64,
    /// Requests and streaming calls that were refused as overloaded: they found no room, or had waited too long.
    pub overloaded: u64,
}

impl Router {
    /// What has made no progress for ten seconds: in the handlers of this router, and in the peers made with it.
    #[must_use]
    pub fn stalls(&self) -> Vec<Stall> {
        self.activity().stalls.list()
    }

    /// The number of handlers that have begun and not returned.
    #[must_use]
    pub fn handlers_running(&self) -> usize {
        self.activity().answering.get() + self.activity().handling.get()
    }

    /// The router's counters.
    #[must_use]
    pub fn stats(&self) -> RouterStats {
        let counters = &self.0.counters;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RouterStats {
            messages: read(&counters.messages),
            requests: read(&counters.requests),
            calls: read(&counters.calls),
            cancelled: read(&counters.cancelled),
            cut_short: read(&counters.cut_short),
            refused: read(&counters.refused),
            failures: read(&counters.failures),
            panics: read(&counters.panics),
            violations: read(&counters.violations),
            replies_too_long: read(&counters.replies_too_long),
            blocked: read(&counters.blocked),
            overloaded: read(&counters.overloaded),
            unknown: read(&counters.unknown),
        }
    }
}
