//! The processors of the engine world. Handshakes, signatures, packets and bytes are always counted. With a budget they
//! also take time, and what arrives at a busy node waits.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_types::Instant;

use super::SimEvent;

// Estimated from a profile of release agents on a virtual machine. A packet includes the system call, QUIC and the
// wake-up, and a byte includes encoding or merging the record that it belongs to.
const HANDSHAKE_NS: u64 = 600_000;
const SIGNATURE_NS: u64 = 80_000;
const PACKET_NS: u64 = 40_000;
const BYTE_NS: u64 = 10;

/// How many packets may wait, as in a socket's buffer. Further ones are lost.
const INBOX_MAX: usize = 2_048;

/// What processes have spent CPU time on. Both ends count a handshake, a packet and its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Work {
    /// TLS handshakes, including those that ended without a link.
    pub handshakes: u64,
    /// Signatures that were verified, those of certificates included.
    pub signatures: u64,
    /// Datagrams, requests, answers and the flights of handshakes, including retransmissions.
    pub packets: u64,
    /// Their length.
    pub bytes: u64,
    /// Dials and requests that timed out or were refused.
    pub failures: u64,
}

impl Work {
    /// How long this takes on a whole core: 600 us for a handshake, 80 us for a signature, 40 us for a packet, and 10 ns
    /// for a byte.
    #[must_use]
    pub const fn cpu_time(&self) -> Duration {
        let cryptography =
            self.handshakes.saturating_mul(HANDSHAKE_NS).saturating_add(self.signatures.saturating_mul(SIGNATURE_NS));
        let traffic = self.packets.saturating_mul(PACKET_NS).saturating_add(self.bytes.saturating_mul(BYTE_NS));
        Duration::from_nanos(cryptography.saturating_add(traffic))
    }

    pub(super) const fn count_packet(&mut self, len: usize) {
        self.packets += 1;
        self.bytes += len as u64;
    }
}

impl std::iter::Sum for Work {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, work| Self {
            handshakes: sum.handshakes.saturating_add(work.handshakes),
            signatures: sum.signatures.saturating_add(work.signatures),
            packets: sum.packets.saturating_add(work.packets),
            bytes: sum.bytes.saturating_add(work.bytes),
            failures: sum.failures.saturating_add(work.failures),
        })
    }
}

/// The share of a core that one process has.
#[derive(Debug)]
pub(super) struct Cpu {
    cores: f64,
    charged: Duration,
    /// When the present turn ends, which a [`SimEvent::CpuFree`] announces.
    busy_until: Option<Instant>,
    inbox: VecDeque<SimEvent>,
}

impl Cpu {
    pub(super) const fn new(cores: f64) -> Self {
        Self { cores, charged: Duration::ZERO, busy_until: None, inbox: VecDeque::new() }
    }

    /// What the process handles now that `event` has happened. Timers do not wait behind packets.
    pub(super) fn schedule(&mut self, now: Instant, event: SimEvent) -> Option<SimEvent> {
        match event {
            SimEvent::CpuFree { node } => {
                self.busy_until.take_if(|until| *until <= now)?;
                return Some(self.inbox.pop_front().unwrap_or(SimEvent::Wake { node }));
            }
            event if self.busy_until.is_none() => return Some(event),
            // Every turn looks at the engine's deadline.
            SimEvent::Wake { .. } => {}
            event if event.is_timer() => self.inbox.push_front(event),
            SimEvent::Datagram { .. } | SimEvent::Through { .. } if self.inbox.len() >= INBOX_MAX => {}
            event => self.inbox.push_back(event),
        }
        None
    }

    /// Charges what a turn has added to the process's `work`. Returns when the next turn may begin, unless it is idle.
    pub(super) fn charge(&mut self, now: Instant, work: &Work) -> Option<Instant> {
        let cost = work.cpu_time() - std::mem::replace(&mut self.charged, work.cpu_time());
        self.busy_until = (!cost.is_zero() || !self.inbox.is_empty()).then(|| now + cost.div_f64(self.cores));
        self.busy_until
    }
}

/// The dials that wait for their handshakes at a busy process, within the pool's limits.
#[derive(Debug, Default)]
pub(super) struct Backlog(VecDeque<(u64, Instant)>);

impl Backlog {
    const LEN_MAX: usize = 256;
    const WAIT_MAX: Duration = Duration::from_secs(3);

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the dial waits here.
    pub(super) fn push(&mut self, now: Instant, exchange: u64) -> bool {
        let is_repeated = self.0.iter().any(|(waiting, _)| *waiting == exchange);
        let has_room = self.0.len() < Self::LEN_MAX;
        self.0.extend((has_room && !is_repeated).then_some((exchange, now)));
        has_room || is_repeated
    }

    /// The next dial, and whether it is still worth a handshake.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(u64, bool)> {
        self.0.pop_front().map(|(exchange, since)| (exchange, now.since(since) < Self::WAIT_MAX))
    }
}
