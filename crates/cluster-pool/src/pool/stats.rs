//! Statistics of a pool's data connections, by peer and in total.
//!
//! The pool counts dials, failures and evictions in [`Counters`] when they happen. What a live link knows itself, such
//! as its bytes, is read from it when the statistics are asked for, so sending takes no lock here. That covers the
//! shared links in the slots only: private and bulk links and those of clients show in `places`, but not as
//! connections.
//!
//! A link counts its own reuses. Each snapshot and the link's end move them here, so the count does not fall while a
//! link has left its slot and is still draining.
//!
//! The public structs are `non_exhaustive`, so they may get fields. A new event needs a [`PeerCounter`] and a call of
//! [`Counters::note`]. A value that a link knows is added in [`Counters::snapshot`]. Metrics are listed separately, in
//! the `report/metrics/table.rs` of `cluster-manager`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;

use super::limit_counters::LimitsReached;
use crate::link::Link;

/// The most peers whose counters are kept, which bounds their memory. Others are counted in the totals only.
const PEERS_MAX: usize = 4_096;

/// Statistics of the data connections to one peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStats {
    /// Current connections.
    pub connected: usize,
    /// Of these, those without a lease and without an open stream.
    pub idle: usize,
    /// Dials, failed ones included. The dial of a shared connection is counted when it ends.
    pub dials: u64,
    /// Dials that failed.
    pub failures: u64,
    /// Calls that were given an existing connection.
    pub reuses: u64,
    /// Connections closed to make room for others, or because they were unused for too long.
    pub evictions: u64,
    /// Round-trip time of the shared connection.
    pub rtt: Option<Duration>,
    /// Bytes sent on the current connections, QUIC headers included.
    pub bytes_sent: u64,
    /// Bytes received on them.
    pub bytes_received: u64,
    /// Packets sent on them.
    pub packets_sent: u64,
    /// Of these, those considered lost.
    pub packets_lost: u64,
    /// Of the bytes sent, those that went over TCP carriers.
    pub bytes_carried: u64,
}

/// Statistics of all data connections of a pool.
///
/// ```no_run
/// use cluster_pool::pool::{PeerStats, PoolStats};
/// use cluster_pool::ConnectionPool;
///
/// fn report_losses(pool: &ConnectionPool) {
///     let PoolStats { peers, .. } = pool.stats();
///     for (node, PeerStats { packets_sent, packets_lost, .. }) in &peers {
///         if packets_lost * 100 > *packets_sent {
///             println!("more than one in a hundred packets to {node} is lost");
///         }
///     }
/// }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolStats {
    /// Sums over all peers; its `rtt` is not set.
    pub total: PeerStats,
    /// The permits that connections and dials have taken: at most [`PoolConfig::max_total`](super::PoolConfig)
    /// for members, and as many for clients.
    pub places: usize,
    /// By peer: up to 4,096 for which dials, reuses or evictions were counted, and in addition all that have a shared
    /// connection now.
    pub peers: BTreeMap<NodeId, PeerStats>,
    /// How often something was dropped or refused because a limit was reached.
    pub limits: LimitsReached,
}

impl PoolStats {
    /// Counts something in the total, and for its peer if there is room for that.
    fn count(&mut self, peer: &NodeId, count: impl Fn(&mut PeerStats)) {
        count(&mut self.total);
        if self.peers.len() < PEERS_MAX || self.peers.contains_key(peer) {
            count(self.peers.entry(peer.clone()).or_default());
        } else {
            self.limits.peer_counts += 1;
        }
    }

    /// Moves here the reuses that a link has counted since the last call.
    fn take_reuses(&mut self, link: &Link) {
        let reuses = link.take_reuses();
        if reuses > 0 {
            self.count(link.node(), |stats| stats.reuses += reuses);
        }
    }
}

/// An event that is counted when it happens.
#[derive(Debug, Clone, Copy)]
pub(super) enum PeerCounter {
    Dialled,
    Failed,
    Evicted,
}

/// The counts so far. Locked for additions, never across an await.
#[derive(Debug, Default)]
pub(super) struct Counters(Mutex<PoolStats>);

impl Counters {
    pub(super) fn note(&self, peer: &NodeId, happened: PeerCounter) {
        self.0.lock().count(peer, |stats| match happened {
            PeerCounter::Dialled => stats.dials += 1,
            PeerCounter::Failed => stats.failures += 1,
            PeerCounter::Evicted => stats.evictions += 1,
        });
    }

    /// Drops the counters of the members that membership has forgotten. The totals stay.
    pub(super) fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool) {
        self.0.lock().peers.retain(|peer, _| !is_reaped(peer));
    }

    /// Counts a failed dial by address, when it is not known which node the address belongs to.
    pub(super) fn note_failed_addr(&self) {
        let mut stats = self.0.lock();
        stats.total.dials += 1;
        stats.total.failures += 1;
    }

    /// Adds the last reuses of a connection that ends. It may be called twice for one link. It makes no entry for the
    /// peer, because a forgotten member's link ends after [`forget`](Self::forget), and nothing would remove that entry.
    pub(super) fn note_end(&self, link: &Link) {
        let mut stats = self.0.lock();
        // Taken under the lock: a reader in between would miss them.
        let reuses = link.take_reuses();
        stats.total.reuses += reuses;
        if let Some(peer) = stats.peers.get_mut(link.node()) {
            peer.reuses += reuses;
        }
    }

    /// The counters, with the current values of these connections added. The caller fills in `places` and the other
    /// limits.
    pub(super) fn snapshot(&self, links: &[Link]) -> PoolStats {
        let mut stats = {
            let mut held = self.0.lock();
            links.iter().for_each(|link| held.take_reuses(link));
            held.clone()
        };
        for link in links {
            // A transport without statistics of the path counts as no packets.
            let ((sent, received), path) = (link.bytes(), link.path().unwrap_or_default());
            let idle = usize::from(link.is_idle());
            let peer = stats.peers.entry(link.node().clone()).or_default();
            // A link known to have ended is not counted as a connection, even before it is removed.
            if link.is_dead() {
                continue;
            }
            peer.rtt = Some(link.rtt());
            for stats in [&mut stats.total, peer] {
                stats.connected += 1;
                stats.idle += idle;
                stats.bytes_sent += sent;
                stats.bytes_received += received;
                stats.packets_sent += path.sent;
                stats.packets_lost += path.lost;
                stats.bytes_carried += path.carried;
            }
        }
        stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_beyond_the_stats_limit_count_in_the_totals_and_as_overflow() {
        let counters = Counters::default();
        let peer = |n: usize| format!("p{n}").parse().unwrap();
        (0..PEERS_MAX + 2).for_each(|n| counters.note(&peer(n), PeerCounter::Dialled));
        counters.note(&peer(0), PeerCounter::Failed);
        counters.note_failed_addr();
        let stats = counters.snapshot(&[]);
        assert_eq!((stats.total.dials, stats.total.failures), (PEERS_MAX as u64 + 3, 2));
        assert_eq!((stats.peers.len(), stats.limits.peer_counts), (PEERS_MAX, 2));
    }
}
