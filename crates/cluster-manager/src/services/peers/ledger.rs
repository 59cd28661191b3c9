//! The sources of the peers' metrics. Counters outlive their peers.

use std::collections::BTreeMap;

use cluster_pool::Peer;
use cluster_pool::peer::PeerMetrics;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The peers whose driver runs, even if they have been removed.
    running: BTreeMap<u64, Peer>,
    made: u64,
    /// Closed peers that a caller still held when the last one was closed: it may yet get a reply.
    held: Vec<Peer>,
    /// The sums of all others.
    gone: PeerMetrics,
}

impl Ledger {
    pub(super) fn enter(&mut self, peer: &Peer) -> u64 {
        self.made += 1;
        self.running.insert(self.made, peer.clone());
        self.made
    }

    pub(super) fn close(&mut self, number: u64) {
        self.held.extend(self.running.remove(&number));
        self.held.extract_if(.., |peer| peer.is_last_handle()).for_each(|peer| self.gone.add(&peer.metrics()));
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Peer> {
        self.running.values()
    }

    /// The counters of closed peers, without their queue lengths.
    pub(super) fn of_closed(&self) -> PeerMetrics {
        let mut sums = self.gone.clone();
        self.held.iter().for_each(|peer| sums.add(&peer.metrics()));
        (sums.queue_len, sums.queue_bytes, sums.in_flight) = (0, 0, 0);
        sums
    }
}
