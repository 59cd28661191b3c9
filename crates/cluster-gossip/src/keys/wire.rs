//! What neighbours tell each other about keys. A message is its number, then items, each with its length in front: a
//! reader skips kinds and trailing fields that it does not know.
#![deny(clippy::cast_possible_truncation)]

use bytes::Bytes;
use cluster_types::{Life, NodeId};

use super::member::Edit;
use super::{KEY_LEN_MAX, VALUE_LEN_MAX};
use crate::seal::{CERTIFICATE_LEN_MAX, Proof};
use crate::wire::{WireError, body, body_and_rest, put, put_sized};

/// The kind of the request that carries a message on a control link, and of its empty answer.
pub const KIND: u16 = 52;

/// A message is closed once it is this long, so that no request of membership waits long behind it.
pub(super) const PAGE_LEN: usize = 128 * 1024;

/// The longest message that is read: a page, and the part that filled it.
pub const MESSAGE_LEN_MAX: usize = 4 * PAGE_LEN;

/// One message to a neighbour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Greater than that of all earlier messages from the same life.
    pub number: u64,
    /// In the order in which they take effect.
    pub items: Vec<Item>,
}

/// One thing that a node tells a neighbour.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// The sender has forgotten the conversation, or begins it. The receiver forgets it too, and offers all it holds.
    Restart,
    /// The sender holds this version of a member's keys.
    Have(NodeId, Offer),
    /// The sender has offered all that it held when the conversation began.
    Complete,
    /// Subscribes to the keys of a life, of which the sender holds this version.
    Want(NodeId, Life, u64),
    /// Ends a subscription, if there is one, and asks for an offer.
    Stop(NodeId),
    /// The sender has lost its subscription, and wants the next version offered without delay.
    Alert(NodeId),
    /// Edits for a subscriber.
    Part(NodeId, Part),
    /// This member has not confirmed the sender's own keys. The receiver offers them to it without delay.
    Relay(NodeId),
}

/// A version of a member's keys. It is not signed, so it may be false.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offer {
    /// The writer's life.
    pub life: Life,
    /// The version.
    pub version: u64,
    /// The [size](super::MemberKeys::size) of all its keys.
    pub size: usize,
    /// The number of links between the writer and the sender, along the subscriptions.
    pub hops: u8,
}

/// Some of the edits that lead to a version. One version at a time takes more than one part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The version that they lead to.
    pub offer: Offer,
    /// They apply to this version or any later one; to no keys at all if it is 0.
    pub base: u64,
    /// The number of parts before this one.
    pub index: u32,
    /// The edits.
    pub edits: Vec<Edit>,
    /// The writer's signature, in the last part.
    pub proof: Option<Proof>,
    /// The writer's certificate, in the last part, unless this subscription has carried it.
    pub certificate: Bytes,
}

impl Message {
    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put(&mut bytes, &self.number);
        self.items.iter().for_each(|item| put_sized(&mut bytes, |bytes| item.put(bytes)));
        bytes
    }

    /// Reads a message, without the items that only later versions know.
    ///
    /// # Errors
    /// The bytes are not a message, or a length is over its limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        at_most("the length of a message", bytes.len(), MESSAGE_LEN_MAX)?;
        let (number, mut rest) = body_and_rest(bytes)?;
        let mut items = Vec::new();
        while !rest.is_empty() {
            let (item, after): (&[u8], _) = body_and_rest(rest)?;
            items.extend(Item::decode(item)?);
            rest = after;
        }
        Ok(Self { number, items })
    }
}

type OfferFields = (Life, u64, usize, u8);

impl Offer {
    /// Whether this is neither a later version than the one that is `held`, nor a shorter way to its writer.
    pub(super) fn adds_nothing_to(self, held: Self) -> bool {
        let is_closer = self.version == held.version && self.hops.saturating_add(1) < held.hops;
        self.life == held.life && self.version <= held.version && !is_closer
    }

    const fn fields(self) -> OfferFields {
        (self.life, self.version, self.size, self.hops)
    }

    const fn of((life, version, size, hops): OfferFields) -> Self {
        Self { life, version, size, hops }
    }
}

impl Item {
    fn put(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Restart => put(bytes, &0_u8),
            Self::Have(node, offer) => put(bytes, &(1_u8, node, offer.fields())),
            Self::Complete => put(bytes, &2_u8),
            Self::Want(node, life, version) => put(bytes, &(3_u8, node, life, version)),
            Self::Stop(node) => put(bytes, &(4_u8, node)),
            Self::Alert(node) => put(bytes, &(5_u8, node)),
            Self::Relay(node) => put(bytes, &(7_u8, node)),
            Self::Part(node, Part { offer, base, index, edits, proof, certificate }) => {
                let edits: Vec<(&str, &Option<Bytes>)> = edits.iter().map(|(key, value)| (&**key, value)).collect();
                let proof = proof.as_ref().map_or(&[][..], Proof::as_bytes);
                put(bytes, &(6_u8, node, offer.fields(), base, index, edits, proof, certificate));
            }
        }
    }

    fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        let (kind, fields): (u8, _) = body_and_rest(bytes)?;
        Ok(Some(match kind {
            0 => Self::Restart,
            1 => body(fields).map(|(node, offer)| Self::Have(node, Offer::of(offer)))?,
            2 => Self::Complete,
            3 => body(fields).map(|(node, life, version)| Self::Want(node, life, version))?,
            4 => Self::Stop(body(fields)?),
            5 => Self::Alert(body(fields)?),
            6 => body_and_rest(fields).and_then(|(node, part)| Ok(Self::Part(node, Part::decode(part)?)))?,
            7 => Self::Relay(body(fields)?),
            _ => return Ok(None),
        }))
    }
}

impl Part {
    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        type Edits<'a> = Vec<(&'a str, Option<&'a [u8]>)>;
        let (offer, base, index, edits, proof, certificate): (_, _, _, Edits<'_>, &[u8], &[u8]) = body(bytes)?;
        for (key, value) in &edits {
            at_most("the length of a key", key.len(), KEY_LEN_MAX)?;
            at_most("the length of a value", value.map_or(0, <[u8]>::len), VALUE_LEN_MAX)?;
        }
        at_most("the length of a certificate", certificate.len(), CERTIFICATE_LEN_MAX)?;
        let not_a_proof = WireError::Range { field: "the length of a proof", found: proof.len() as u64 };
        let proof = if proof.is_empty() { None } else { Some(Proof::from_bytes(proof).ok_or(not_a_proof)?) };
        // Copies, so that one value does not keep its whole message in memory.
        let edits = edits.into_iter().map(|(key, value)| (key.into(), value.map(Bytes::copy_from_slice))).collect();
        Ok(Self {
            offer: Offer::of(offer),
            base,
            index,
            edits,
            proof,
            certificate: Bytes::copy_from_slice(certificate),
        })
    }
}

fn at_most(field: &'static str, len: usize, max: usize) -> Result<(), WireError> {
    if len <= max { Ok(()) } else { Err(WireError::Range { field, found: len as u64 }) }
}
