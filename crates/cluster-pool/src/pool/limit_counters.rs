//! Counts how often a pool dropped or refused something because a limit was reached, by limit. Datagrams that the owner
//! did not read in time, and refused handshakes, are counted separately.
//!
//! The code that meets a limit calls [`LimitCounters::note`], and `ConnectionPool::stats` reads the counts. They only
//! rise, and nothing in the pool depends on them. A new limit needs a variant of [`Limit`], one more element in the
//! array, a field of [`LimitsReached`] and a line in `read`.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster_transport::TransportDrops;

/// A limit that was reached. Each is an index into [`LimitCounters`], and a field of [`LimitsReached`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Callers,
    Peers,
    ControlRequests,
    UnreachableHints,
    Addresses,
    UnreadStreams,
}

/// How often each limit of a pool was reached since it was started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitsReached {
    /// Connections requested by this side for which there was no permit.
    pub callers: u64,
    /// Connections of peers and clients that were refused because there was no permit.
    pub peers: u64,
    /// Requests on control links that were refused because the owner reads its events too slowly.
    pub control_requests: u64,
    /// Unreachable addresses that were not reported to the owner because it reads its events too slowly, or because
    /// there were too many.
    pub unreachable_hints: u64,
    /// Addresses forgotten because too many were dialled: the next call for one dials it again.
    pub addresses: u64,
    /// Dials, failures and evictions that are counted in the totals but not by peer, because there are too many peers.
    pub peer_counts: u64,
    /// Datagrams that were too long for their path, or were discarded unsent to make room for newer ones. This is a
    /// lower bound: the transport does not say how many made room for one.
    pub datagrams: u64,
    /// Packets that arrived when the socket's buffer was full; counted on Linux.
    pub packets: u64,
    /// Streams that were stopped because the unread streams of their client or link held too much memory.
    pub unread_streams: u64,
}

/// One counter for each variant of [`Limit`].
#[derive(Debug, Default)]
pub(super) struct LimitCounters([AtomicU64; 6]);

impl LimitCounters {
    pub(super) fn note(&self, limit: Limit) {
        self.note_many(limit, 1);
    }

    pub(super) fn note_many(&self, limit: Limit, times: u64) {
        self.0[limit as usize].fetch_add(times, Ordering::Relaxed);
    }

    /// A snapshot, with the counts that the statistics by peer and the transport keep themselves.
    pub(super) fn read(&self, peer_counts: u64, drops: TransportDrops) -> LimitsReached {
        let of = |limit: Limit| self.0[limit as usize].load(Ordering::Relaxed);
        LimitsReached {
            callers: of(Limit::Callers),
            peers: of(Limit::Peers),
            control_requests: of(Limit::ControlRequests),
            // The transport has a queue of such addresses before that of the owner, and either may overflow.
            unreachable_hints: of(Limit::UnreachableHints) + drops.refusals,
            addresses: of(Limit::Addresses),
            peer_counts,
            datagrams: drops.datagrams,
            packets: drops.received,
            unread_streams: of(Limit::UnreadStreams),
        }
    }
}
