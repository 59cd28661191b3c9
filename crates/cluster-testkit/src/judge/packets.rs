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

    /// The nodes of which a node read a packet in this millisecond.
    pub(super) fn senders_at(&self, reader: usize, at: u64) -> impl Iterator<Item = usize> {
        self.senders(reader).filter(move |sender| self.read_since(reader, *sender, at).first() == Some(&at))
    }

    /// When `a` had read a packet of `b`, and `b` one of `a` after that, counting from `since`. In the other order, `a`
    /// may have been deaf at first and mute afterwards, and never able to answer.
    pub(super) fn exchanged_at(&self, a: usize, b: usize, since: u64) -> Option<u64> {
        self.read_since(b, a, *self.read_since(a, b, since).first()?).first().copied()
    }

    /// When a node had exchanged packets with so many others, at least one, counting from `since` for each.
    pub(super) fn exchanged_with(&self, node: usize, others: usize, since: impl Fn(usize) -> u64) -> Option<u64> {
        let mut times =
            Vec::from_iter(self.senders(node).filter_map(|peer| self.exchanged_at(node, peer, since(peer))));
        times.sort_unstable();
        times.get(others.max(1) - 1).copied()
    }
}
