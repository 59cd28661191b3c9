//! What happens to one packet on its path.

use super::model::PathState;
use super::{ECHOES, HEADERS, HELD_MAX, INBOX_BYTES, Net, Packet};
use crate::{always, reachable, sometimes};

/// The end of the part of a first packet that protects its header (RFC 9001, 5.4.2). Damage before this offset would
/// give the packet a random header, which may or may not look like a connection attempt, and the seed would not decide
/// which. Packets damaged after it are simply dropped.
const PROTECTED_HEADER: usize = 64;

/// The bit that marks the packets of a handshake (RFC 9000, 17.2).
const LONG_HEADER: u8 = 0x80;

/// How a path question begins; see `docs/dev/wire.md`.
const PATH_QUESTION: &[u8] = b"\x01pass?";

/// Whether a NAT sees a new flow in this packet. A real node asks from a new port, which a simulated one lacks.
fn begins_flow(packet: &[u8]) -> bool {
    packet.first().is_some_and(|first| first & LONG_HEADER != 0) || packet.starts_with(PATH_QUESTION)
}

/// The byte to damage.
const fn damaged_byte(drawn: usize, len: usize) -> usize {
    if drawn >= PROTECTED_HEADER {
        drawn
    } else if len > PROTECTED_HEADER {
        PROTECTED_HEADER + drawn % (len - PROTECTED_HEADER)
    } else {
        len.saturating_sub(1)
    }
}

impl Net {
    /// Sends a packet.
    pub(super) fn send(&mut self, from: usize, packet: Packet) {
        let seen = self.nat.inner(packet.to).map_or(packet.from, |to| self.nat.source(packet.from, to));
        sometimes!(seen != packet.from, "a packet's source address is rewritten");
        let packet = Packet { from: seen, ..packet };
        self.stats.sent += 1;
        self.stats.sent_bytes += packet.bytes.len() as u64 + HEADERS;
        let recent = self.recent.entry(from).or_default();
        if recent.len() == ECHOES {
            recent.pop_front();
        }
        recent.push_back(packet.clone());
        self.carry(from, packet);
    }

    /// Lets the path decide what happens to a packet.
    pub(super) fn carry(&mut self, from: usize, packet: Packet) {
        let len = packet.bytes.len();
        let now = self.origin.elapsed();
        let Some(&to) = self.nat.inner(packet.to).and_then(|to| self.hosts.get(&to)) else {
            self.stats.astray += 1;
            return self.trace.note_packet(now, from, usize::MAX, len, None);
        };
        if self.rules.is_cut(from, to) {
            self.stats.cut += 1;
            reachable!("a packet is dropped on a cut path");
            return self.trace.note_packet(now, from, to, len, None);
        }
        if self.rules.is_held(from, to) {
            reachable!("a packet waits on a clogged path");
            if self.held.len() < HELD_MAX {
                self.held.push((from, packet));
            } else {
                self.stats.lost += 1;
            }
            return;
        }
        let model = self.rules.model(from, to).unwrap_or(&self.model);
        let seed = self.seed;
        let path = self.paths.entry((from, to)).or_insert_with(|| PathState::new(seed, from, to));
        let deliveries = model.deliver(path, now, len);
        sometimes!(deliveries.is_empty(), "a path loses a packet");
        if deliveries.is_empty() {
            self.stats.lost += 1;
            self.trace.note_packet(now, from, to, len, None);
        }
        for delivery in deliveries {
            always!(delivery.at >= now, "no packet arrives before it was sent");
            sometimes!(delivery.damaged_bit.is_some(), "a packet is corrupted in transit");
            self.trace.note_packet(now, from, to, len, Some(delivery.at));
            let mut packet = packet.clone();
            if let Some(bit) = delivery.damaged_bit
                && let Some(byte) = packet.bytes.get_mut(damaged_byte(bit / 8, len))
            {
                *byte ^= 1 << (bit % 8);
            }
            self.in_flight.insert((delivery.at, self.next_packet), packet);
            self.next_packet += 1;
        }
    }

    pub(super) fn arrive(&mut self, packet: Packet) {
        let to = self.nat.inner(packet.to);
        let Some(port) = to.and_then(|to| self.ports.get_mut(&to)).filter(|port| port.bound) else {
            self.stats.astray += 1;
            return;
        };
        to.into_iter().for_each(|bound| self.nat.note_arrival(packet.from, packet.to, bound));
        if begins_flow(&packet.bytes) {
            self.nat.note_new_flow(packet.from, packet.to);
        }
        if port.inbox_bytes + packet.bytes.len() > INBOX_BYTES {
            self.stats.overflowed += 1;
            return;
        }
        sometimes!(port.inbox.len() > 100, "a hundred packets wait for a process that does not read");
        self.stats.delivered += 1;
        port.inbox_bytes += packet.bytes.len();
        port.inbox.push_back(packet);
        if let Some(reader) = port.reader.take() {
            reader.wake();
        }
    }
}
