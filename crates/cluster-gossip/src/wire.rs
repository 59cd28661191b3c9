//! The wire format between members. It has its own types: the domain types do not depend on serde.
//!
//! A datagram is one envelope with one message, followed by as many updates as fit. A request or an answer on a stream
//! is one envelope. Enumerations are numbers; new ones are added, and existing ones never change.
//!
//! Nodes of later versions may send more. Everything that may grow has its length in front, so that a reader takes the
//! fields it knows and skips the rest: the body of a message, and each item of a list. A message or item of an unknown
//! kind is skipped as a whole. What is skipped is counted and not held against the sender. Unknown facts about a node
//! are not lost but passed on: see [`Facts`](cluster_types::Facts).
#![deny(clippy::cast_possible_truncation)]

pub(crate) mod datagram;
pub(crate) mod exchange;
mod update;

pub use datagram::{Datagram, DatagramKind, DatagramWriter};
pub use exchange::{Answer, Entry, Request};
pub use update::{Update, Vote};

use cluster_types::{Blame, Blamed, EnvelopeError, FactsError, IdError};
use postcard::{DecodeError, DeserializerError};

/// Why bytes from a peer are not a valid message. They are dropped, counted and attributed to the peer; nothing else
/// happens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// Not an envelope, or an envelope of another version.
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// An envelope of a kind that is not known here. It is either from a later version or does not belong here.
    #[error("message of kind {kind} is not known here")]
    Kind {
        /// The kind that was found.
        kind: u16,
    },
    /// The node that wants to join is in a state that only later versions know.
    #[error("the newcomer is in a state that is not known here")]
    Newcomer,
    /// The body does not match the message's kind.
    #[error("the body cannot be decoded: {reason}")]
    Body {
        /// The decoder's message.
        reason: String,
    },
    /// An invalid node name.
    #[error("the message has an invalid node name")]
    Name(#[from] IdError),
    /// Invalid facts about a node.
    #[error("a node's capabilities cannot be decoded")]
    Facts(#[from] FactsError),
    /// A number outside its range.
    #[error("{field} = {found} is out of range")]
    Range {
        /// The field.
        field: &'static str,
        /// Its value.
        found: u64,
    },
}

impl Blamed for WireError {
    fn blame(&self) -> Blame {
        match self {
            Self::Envelope(e) => e.blame(),
            Self::Kind { .. } | Self::Newcomer => Blame::PeerIncompatible,
            Self::Body { .. } | Self::Name(_) | Self::Facts(_) | Self::Range { .. } => Blame::PeerMisbehaved,
        }
    }
}

impl WireError {
    /// Whether the message uses something that this version does not know. It is then skipped and counted, and not held
    /// against the peer. A known kind of membership message in the wrong place is an error.
    #[must_use]
    pub const fn is_unknown_kind(&self) -> bool {
        match self {
            Self::Newcomer => true,
            Self::Kind { kind } => !matches!(kind, 16..=23 | 32..=38 | 40..=46),
            _ => false,
        }
    }
}

/// A decoded value, and how many of its parts were skipped because this version does not know them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    /// The parts that were understood.
    pub value: T,
    /// How many updates or entries were skipped.
    pub skipped: u64,
}

impl<T> Read<T> {
    const fn whole(value: T) -> Self {
        Self { value, skipped: 0 }
    }

    fn map<U>(self, into: impl FnOnce(T) -> U) -> Read<U> {
        Read { value: into(self.value), skipped: self.skipped }
    }
}

/// Decodes the fields that are known. What follows them is from a later version and ignored.
pub(crate) fn body<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, WireError> {
    body_and_rest(bytes).map(|(value, _)| value)
}

/// As [`body`], with the bytes that follow.
pub(crate) fn body_and_rest<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), WireError> {
    postcard::take_from_bytes(bytes).map_err(|error| {
        // postcard's own errors print only the names of their variants.
        let reason = match error {
            DeserializerError::Decode(DecodeError::Pop(_)) => "the data ends too early",
            _ => "a field has an invalid value",
        };
        WireError::Body { reason: reason.to_owned() }
    })
}

pub(crate) fn bytes_of<T: serde::Serialize>(value: &T) -> Vec<u8> {
    // Most messages are short: with this capacity, the buffer rarely has to grow.
    let mut bytes = Vec::with_capacity(64);
    put(&mut bytes, value);
    bytes
}

/// Appends a value.
pub(crate) fn put<T: serde::Serialize>(bytes: &mut Vec<u8>, value: &T) {
    postcard::serialize_with_flavor(value, bytes).expect("plain data in memory always encodes");
}

/// Appends what `write` appends, with its length in front.
pub(crate) fn put_sized(bytes: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = bytes.len();
    write(bytes);
    let len = bytes.len() - start;
    put(bytes, &len);
    bytes[start..].rotate_left(len);
}

/// Serialises bytes in one piece. Serde's default gives the same encoding, one byte at a time.
fn in_one_piece<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_that_cannot_be_decoded_is_explained_in_words() {
        for (error, reason) in [
            (body::<u32>(b"\x80").unwrap_err(), "the data ends too early"),
            (body::<bool>(b"\x02").unwrap_err(), "a field has an invalid value"),
            (body::<std::net::SocketAddr>(b"\x07").unwrap_err(), "a field has an invalid value"),
        ] {
            assert_eq!(error.to_string(), format!("the body cannot be decoded: {reason}"));
        }
    }
}
