//! Counts the bytes that the cluster sends.
//!
//! The engine world carries payloads, not packets, so the overhead of QUIC is added as it was measured: 75 bytes of IP,
//! UDP and QUIC headers per datagram, and a packet of 75 bytes that acknowledges the last datagram of an exchange (one
//! isolated ping and its answer take three packets).

use cluster_gossip::internal::wire::DatagramKind;

/// The headers of one packet; also the length of an acknowledgement without payload.
const PACKET: u64 = 75;

/// The payload of one stream packet.
const STREAM_PAYLOAD: u64 = 1_200;

/// A handshake with certificates on both sides, and the hellos after it, in both directions.
const HANDSHAKE: u64 = 6_500;

/// The traffic of all nodes together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// The number of membership datagrams.
    pub datagrams: u64,
    /// The number of requests on streams.
    pub requests: u64,
    /// The number of dials of control links.
    pub dials: u64,
    /// Payload, in bytes.
    pub payload: u64,
    /// Everything on the wire, headers included, in bytes.
    pub wire: u64,
}

impl Traffic {
    pub(super) fn count_datagram(&mut self, bytes: &[u8]) {
        let len = bytes.len() as u64;
        self.datagrams += 1;
        self.payload += len;
        self.wire += PACKET + len;
        // An answer belongs to the exchange that its question began, whose acknowledgement has been counted.
        if !DatagramKind::of(bytes).is_some_and(DatagramKind::is_answer) {
            self.wire += PACKET;
        }
    }

    pub(super) const fn count_request(&mut self, len: usize) {
        self.requests += 1;
        self.count_stream(len);
        self.wire += PACKET;
    }

    pub(super) const fn count_answer(&mut self, len: usize) {
        self.count_stream(len);
    }

    const fn count_stream(&mut self, len: usize) {
        let len = len as u64;
        self.payload += len;
        self.wire += len + PACKET * len.div_ceil(STREAM_PAYLOAD).saturating_add((len == 0) as u64);
    }

    pub(super) const fn count_dial(&mut self) {
        self.dials += 1;
        self.wire += HANDSHAKE;
    }
}

impl std::ops::Sub for Traffic {
    type Output = Self;

    fn sub(self, former: Self) -> Self {
        Self {
            datagrams: self.datagrams - former.datagrams,
            requests: self.requests - former.requests,
            dials: self.dials - former.dials,
            payload: self.payload - former.payload,
            wire: self.wire - former.wire,
        }
    }
}
