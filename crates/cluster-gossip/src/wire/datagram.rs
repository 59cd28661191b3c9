//! Datagrams: probes, their answers, gossip, and the announcement that a node is leaving.
//!
//! ```text
//! envelope | seq (varint) | target name (length + bytes, empty unless ping-req) | turn (varint ms) | flags
//!          | count | updates, each with its length ... | count | broadcasts, each with its length ...
//!          | wall clock (varint s, if flagged) | what is not known here
//! ```

use std::time::Duration;

use cluster_types::limits::DATAGRAM_LEN_MAX;
use cluster_types::{Envelope, Life, NodeId};
use serde::{Deserialize, Serialize};

use super::update::Update;
use super::{WireError, body, body_and_rest, bytes_of};
use crate::proof::Proof;
use crate::user_broadcasts::{BROADCAST_LEN_MAX, Broadcast, BroadcastId};

/// The most updates in one datagram. The count is written as one byte.
pub(crate) const UPDATES_MAX: usize = 20;

/// The longest unsigned broadcast on the wire: its length, a 64-byte name with its length, two numbers of at most 10
/// bytes, and the payload with its length.
const BROADCAST_WIRE_LEN_MAX: usize = 2 + 65 + 10 + 10 + 2 + BROADCAST_LEN_MAX;

/// The kind of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatagramKind {
    /// Are you there?
    Ping,
    /// I am here.
    Ack,
    /// Please probe the target for me.
    PingReq,
    /// The target answered me; this answers the ping-req with the same number.
    Relayed,
    /// The target did not answer me either.
    Nack,
    /// This only carries news.
    Gossip,
    /// I am leaving; please acknowledge.
    Leave,
    /// I heard that you are leaving.
    LeaveAck,
}

impl DatagramKind {
    const ALL: [(u16, Self); 8] = [
        (16, Self::Ping),
        (17, Self::Ack),
        (18, Self::PingReq),
        (19, Self::Relayed),
        (20, Self::Nack),
        (21, Self::Gossip),
        (22, Self::Leave),
        (23, Self::LeaveAck),
    ];

    /// The kind of an encoded datagram, without decoding the rest. `None` if it is not a datagram.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let (envelope, _) = Envelope::parse(bytes, DATAGRAM_LEN_MAX).ok()?;
        Self::ALL.iter().find(|(number, _)| *number == envelope.kind).map(|(_, kind)| *kind)
    }

    /// Whether it answers another datagram.
    #[must_use]
    pub const fn is_answer(self) -> bool {
        matches!(self, Self::Ack | Self::Relayed | Self::Nack | Self::LeaveAck)
    }

    fn number(self) -> u16 {
        Self::ALL.iter().find(|(_, kind)| *kind == self).map_or(0, |(number, _)| *number)
    }
}

/// A decoded datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// Its kind.
    pub kind: DatagramKind,
    /// Matches an answer to its question; 0 if there is none.
    pub seq: u64,
    /// The member to probe, in a ping-req.
    pub target: Option<NodeId>,
    /// In an ack: how long until the subject wants the same observer to probe it again. In a leave: how soon the sender
    /// will be back, if it will. At least a millisecond.
    pub turn: Option<Duration>,
    /// In an ack: whether the subject says that its application is unhealthy.
    pub unhealthy: bool,
    /// Whether the sender has heard no member for two probe periods.
    pub deaf: bool,
    /// In an ack: the sender's wall clock, in seconds since 1970.
    pub unix_s: Option<u64>,
    /// The updates it carries.
    pub updates: Vec<Update>,
    /// The user broadcasts it carries, each with its origin's signature if it has one.
    pub broadcasts: Vec<(Broadcast, Option<Proof>)>,
    /// How many updates were skipped because this version does not know something in them.
    pub skipped: u64,
}

/// The flag of an ack that says that the application is unhealthy.
const UNHEALTHY: u8 = 1;

/// The flag of a sender that hears no member.
const DEAF: u8 = 2;

/// The flag that says that the wall clock follows the broadcasts. The other flags are reserved and ignored.
const CLOCK: u8 = 4;

#[derive(Serialize, Deserialize)]
struct WireDatagram<'a> {
    seq: u64,
    target: &'a str,
    turn_ms: u32,
    flags: u8,
    #[serde(borrow)]
    updates: Vec<&'a [u8]>,
    #[serde(borrow)]
    broadcasts: Vec<&'a [u8]>,
}

#[derive(Serialize, Deserialize)]
struct WireBroadcast<'a> {
    origin: &'a str,
    life: u64,
    seq: u64,
    payload: &'a [u8],
}

/// The proof follows the payload, with its length. If it is missing or no proof, the broadcast is unsigned.
fn read_broadcast(bytes: &[u8]) -> Result<(Broadcast, Option<Proof>), WireError> {
    let (wire, rest): (WireBroadcast<'_>, _) = body_and_rest(bytes)?;
    if wire.payload.len() > BROADCAST_LEN_MAX {
        return Err(WireError::Range { field: "bytes of a broadcast", found: wire.payload.len() as u64 });
    }
    let id = BroadcastId { origin: NodeId::new(wire.origin)?, life: Life::from_raw(wire.life), seq: wire.seq };
    let proof = postcard::from_bytes(rest).ok().and_then(Proof::from_bytes);
    Ok((Broadcast { id, payload: wire.payload.into() }, proof))
}

impl Datagram {
    /// Decodes one datagram.
    ///
    /// # Errors
    /// Fails for anything but exactly one well-formed datagram of a known kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let (envelope, rest) = Envelope::parse(bytes, DATAGRAM_LEN_MAX)?;
        if !rest.is_empty() {
            return Err(WireError::Body { reason: format!("{} bytes after the message", rest.len()) });
        }
        let known = DatagramKind::ALL.iter().find(|(number, _)| *number == envelope.kind);
        let kind = known.ok_or(WireError::Kind { kind: envelope.kind })?.1;
        Self::decode_body(kind, envelope.body)
    }

    fn decode_body(kind: DatagramKind, bytes: &[u8]) -> Result<Self, WireError> {
        let (wire, rest): (WireDatagram<'_>, _) = body_and_rest(bytes)?;
        at_most(UPDATES_MAX, "count of updates", wire.updates.len())?;
        at_most(UPDATES_MAX, "count of broadcasts", wire.broadcasts.len())?;
        let target = if wire.target.is_empty() { None } else { Some(NodeId::new(wire.target)?) };
        if target.is_some() != (kind == DatagramKind::PingReq) {
            return Err(WireError::Body { reason: "a target belongs to a ping-req and to nothing else".into() });
        }
        let mut updates = Vec::with_capacity(wire.updates.len());
        for update in &wire.updates {
            updates.extend(Update::decode(update)?);
        }
        let skipped = (wire.updates.len() - updates.len()) as u64;
        let turn = (wire.turn_ms > 0).then(|| Duration::from_millis(u64::from(wire.turn_ms)));
        let broadcasts = wire.broadcasts.iter().map(|bytes| read_broadcast(bytes)).collect::<Result<_, _>>()?;
        let unhealthy = wire.flags & UNHEALTHY != 0;
        let deaf = wire.flags & DEAF != 0;
        let unix_s = (wire.flags & CLOCK != 0).then(|| body(rest)).transpose()?;
        let seq = wire.seq;
        Ok(Self { kind, seq, target, turn, unhealthy, deaf, unix_s, updates, broadcasts, skipped })
    }
}

const fn at_most(most: usize, field: &'static str, found: usize) -> Result<(), WireError> {
    if found > most { Err(WireError::Range { field, found: found as u64 }) } else { Ok(()) }
}

/// Builds a datagram, update by update, up to the size limits.
#[derive(Debug)]
pub struct DatagramWriter {
    kind: DatagramKind,
    head: Vec<u8>,
    updates: Vec<u8>,
    count: u8,
    broadcasts: Vec<u8>,
    broadcast_count: u8,
    /// What follows the broadcasts.
    tail: Vec<u8>,
    /// How many bytes the updates have to leave free for broadcasts.
    reserved: usize,
    /// How many more for a signature. The first update may take them: with long keys, none would fit otherwise.
    reserved_for_proof: usize,
}

fn head(seq: u64, target: &str, turn_ms: u32, flags: u8) -> Vec<u8> {
    bytes_of(&(seq, target, turn_ms, flags))
}

/// Zero stands for none, so anything shorter than a millisecond becomes one millisecond.
fn millis(span: Option<Duration>) -> u32 {
    span.map_or(0, |span| u32::try_from(span.as_millis()).unwrap_or(u32::MAX).max(1))
}

impl DatagramWriter {
    /// Creates an empty message.
    #[must_use]
    pub fn new(kind: DatagramKind, seq: u64, target: Option<&NodeId>) -> Self {
        let head = head(seq, target.map_or("", NodeId::as_str), 0, 0);
        Self::with_head(kind, head)
    }

    const fn with_head(kind: DatagramKind, head: Vec<u8>) -> Self {
        Self {
            kind,
            head,
            updates: Vec::new(),
            count: 0,
            broadcasts: Vec::new(),
            broadcast_count: 0,
            tail: Vec::new(),
            reserved: 0,
            reserved_for_proof: 0,
        }
    }

    /// Says that the sender hears no member.
    #[must_use]
    pub fn deaf(self) -> Self {
        self.with_flag(DEAF)
    }

    /// Adds the sender's wall clock, in seconds since 1970. Call it before adding news.
    #[must_use]
    pub fn with_clock(self, unix_s: u64) -> Self {
        Self { tail: bytes_of(&unix_s), ..self.with_flag(CLOCK) }
    }

    fn with_flag(mut self, flag: u8) -> Self {
        if let Some(flags) = self.head.last_mut() {
            *flags |= flag;
        }
        self
    }

    /// Reserves room for at least one user broadcast, however many updates there are.
    #[must_use]
    pub const fn reserving_for_broadcasts(mut self) -> Self {
        self.reserved = BROADCAST_WIRE_LEN_MAX;
        self
    }

    /// Also reserves room for the signature of that broadcast.
    pub(crate) fn reserving_for(self, proof: Option<&Proof>) -> Self {
        Self { reserved_for_proof: proof.map_or(0, |proof| 2 + proof.as_bytes().len()), ..self }
    }

    /// Creates an ack that says when the observer's next turn is, and whether the application is unhealthy.
    #[must_use]
    pub fn ack(seq: u64, turn: Option<Duration>, unhealthy: bool) -> Self {
        let head = head(seq, "", millis(turn), if unhealthy { UNHEALTHY } else { 0 });
        Self::with_head(DatagramKind::Ack, head)
    }

    /// Creates the announcement that this node is leaving: for good, or until it is back within the given time.
    #[must_use]
    pub fn leave(seq: u64, back_within: Option<Duration>) -> Self {
        Self::with_head(DatagramKind::Leave, head(seq, "", millis(back_within), 0))
    }

    /// Adds an update if it fits; returns whether it did.
    pub fn push(&mut self, update: &Update) -> bool {
        let before = self.updates.len();
        self.updates.reserve(DATAGRAM_LEN_MAX.saturating_sub(before));
        update.put(&mut self.updates);
        let reserved = self.reserved + if self.count > 0 { self.reserved_for_proof } else { 0 };
        if self.len() + reserved <= DATAGRAM_LEN_MAX && usize::from(self.count) < UPDATES_MAX {
            self.count += 1;
            return true;
        }
        self.updates.truncate(before);
        false
    }

    /// Adds a user broadcast and its origin's signature if they fit; returns whether they did.
    pub fn push_broadcast(&mut self, broadcast: &Broadcast, proof: Option<&Proof>) -> bool {
        let Broadcast { id: BroadcastId { origin, life, seq }, payload } = broadcast;
        let wire = WireBroadcast { origin: origin.as_str(), life: life.get(), seq: *seq, payload };
        let item = proof.map_or_else(|| bytes_of(&wire), |proof| bytes_of(&(&wire, proof.as_bytes())));
        let bytes = bytes_of(&item);
        let fits = self.len() + bytes.len() <= DATAGRAM_LEN_MAX && usize::from(self.broadcast_count) < UPDATES_MAX;
        if fits {
            self.broadcasts.extend_from_slice(&bytes);
            self.broadcast_count += 1;
        }
        fits
    }

    fn len(&self) -> usize {
        // A postcard length below 128 takes one byte: one for each of the two lists.
        cluster_types::internal::envelope::HEADER_LEN
            + self.head.len()
            + 2
            + self.updates.len()
            + self.broadcasts.len()
            + self.tail.len()
    }

    /// Whether it carries any updates or broadcasts.
    #[must_use]
    pub const fn has_news(&self) -> bool {
        self.count > 0 || self.broadcast_count > 0
    }

    /// How many updates it carries.
    #[must_use]
    pub fn count(&self) -> usize {
        usize::from(self.count)
    }

    /// The encoded datagram.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        let body =
            [&self.head[..], &[self.count], &self.updates, &[self.broadcast_count], &self.broadcasts, &self.tail]
                .concat();
        Envelope { kind: self.kind.number(), body: &body }.encode()
    }
}

#[cfg(test)]
mod tests;
