//! Who has read packets of membership from whom, and when.

use std::collections::BTreeMap;

use crate::world::Packet;

/// The packets of a run, by pair.
#[derive(Debug)]
pub(super) struct Packets {
    /// The times at which a node read packets, by reader and sender.
    read: BTreeMap<(usize, usize), Vec<u64>>,
}

impl Packets {
    pub(super) fn of(packets: &[Packet]) -> Self {
        let mut read: BTreeMap<_, Vec<_>> = BTreeMap::new();
        packets.iter().for_each(|packet| read.entry((packet.to, packet.from)).or_default().push(packet.at_ms));
        Self { read }
    }

    /// The times from `since` on at which a node read packets of another.
    pub(super) fn read_since(&self, reader: usize, sender: usize, since: u64) -> &[u64] {
        let times = self.read.get(&(reader, sender)).map_or(&[][..], Vec::as_slice);
        &times[times.partition_point(|at| *at < since)..]
    }

    /// The nodes of which a node has ever read a packet.
    pub(super) fn senders(&self, reader: usize) -> impl Iterator<Item = usize> {
        self.read.range((reader, 0)..(reader + 1, 0)).map(|((_, sender), _)| *sender)
    }

    /// When a packet had gone each way between two nodes, counting from `since`.
    pub(super) fn exchanged_at(&self, a: usize, b: usize, since: u64) -> Option<u64> {
        Some(*self.read_since(a, b, since).first()?.max(self.read_since(b, a, since).first()?))
    }

    /// When a node had exchanged packets with so many others, at least one, counting from `since`.
    pub(super) fn exchanged_with(&self, node: usize, others: usize, since: u64) -> Option<u64> {
        let mut times: Vec<u64> = self.senders(node).filter_map(|peer| self.exchanged_at(node, peer, since)).collect();
        times.sort_unstable();
        times.get(others.max(1) - 1).copied()
    }
}
