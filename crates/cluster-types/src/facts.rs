//! What a node announces about itself besides its name, address and metadata: the features it supports, and anything
//! that nodes of later versions announce and this version does not understand.
//!
//! Facts travel with every claim about the node. A member forwards the facts it does not understand byte for byte, so
//! two nodes of a later version can read each other's facts through any number of older nodes in between.
//!
//! ```text
//! features of the fabric (varint) | features of the application (varint) | back within (varint, s)
//!     | second address (varint: 0 for none, else 6 or 18, the bytes that follow: port, IP) | what is not known here ...
//! ```
//!
//! Trailing zeros are omitted, so most nodes have no facts to send, which takes one byte in a claim. A missing field at
//! the end counts as zero.
#![deny(clippy::cast_possible_truncation)]

use std::cmp::Ordering;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::blame::{Blame, Blamed};
use crate::feature::{Feature, Features};
use crate::limits::FACTS_LEN_MAX;

/// Why bytes are not valid facts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FactsError {
    /// The facts are longer than [`FACTS_LEN_MAX`].
    #[error("{len} bytes of capabilities: at most {FACTS_LEN_MAX} are carried")]
    TooLong {
        /// Their length in bytes.
        len: usize,
    },
    /// A number is truncated or does not fit into 32 bits: a set of features, or the time until the node is back.
    #[error("the features, or the time until the node is back, cannot be read as a 32-bit number")]
    Features,
}

impl Blamed for FactsError {
    fn blame(&self) -> Blame {
        Blame::PeerMisbehaved
    }
}

/// The facts about one node. Pointer-sized and cheap to clone. The order is that of the encoded bytes, so members of
/// every version prefer the same one of two.
///
/// ```
/// use cluster_types::limits::FACTS_LEN_MAX;
/// use cluster_types::{Facts, FactsError, Feature, Features};
/// use std::time::Duration;
///
/// let compression = Feature::application(3).expect("0 to 31");
/// let facts = Facts::of(Features::NONE.with(compression)).back_within(Duration::from_secs(60));
///
/// let heard = Facts::decode(&facts.encode())?;
/// assert!(heard.features().has(compression));
/// assert_eq!(heard.returns_within(), Some(Duration::from_secs(60)));
///
/// let long = [0; FACTS_LEN_MAX + 1];
/// assert_eq!(Facts::decode(&long), Err(FactsError::TooLong { len: long.len() }));
/// # Ok::<(), FactsError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[doc(alias = "capabilities")]
pub struct Facts(Option<Arc<Stated>>);

impl Ord for Facts {
    fn cmp(&self, other: &Self) -> Ordering {
        if self == other { Ordering::Equal } else { self.encode().cmp(&other.encode()) }
    }
}

impl PartialOrd for Facts {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Stated {
    features: Features,
    /// For a node that is temporarily away: the number of seconds within which it will be back. 0 for all others.
    back_within_s: u32,
    /// The rest of the bytes, as received: the second address and unknown facts. Kept unchanged because other nodes
    /// have signed them.
    rest: Box<[u8]>,
}

impl Facts {
    /// The facts of a node that supports no features and announces nothing else.
    pub const NONE: Self = Self(None);

    /// The facts of a node that supports these features.
    #[must_use]
    pub fn of(features: Features) -> Self {
        Self::stated(Stated { features, ..Stated::default() })
    }

    fn stated(stated: Stated) -> Self {
        Self((stated != Stated::default()).then(|| Arc::new(stated)))
    }

    fn changed(&self, change: impl FnOnce(&mut Stated)) -> Self {
        let mut stated = self.0.as_deref().cloned().unwrap_or_default();
        change(&mut stated);
        Self::stated(stated)
    }

    /// The same facts, for a node that leaves temporarily and will be back within `span`, rounded up to whole seconds
    /// (at least 1).
    #[must_use]
    pub fn back_within(&self, span: Duration) -> Self {
        let seconds = u32::try_from(span.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX).max(1);
        self.changed(|stated| stated.back_within_s = seconds)
    }

    /// The same facts, for a node that also supports this feature.
    #[must_use]
    pub fn with_feature(&self, feature: Feature) -> Self {
        self.changed(|stated| stated.features = stated.features.with(feature))
    }

    /// The same facts with a second address at which the node can be reached, for example IPv6 beside IPv4.
    #[must_use]
    pub fn with_second_address(&self, addr: Option<SocketAddr>) -> Self {
        self.changed(|stated| {
            let second = addr.map(address_bytes).unwrap_or_default();
            let unknown = second_address(&stated.rest).1;
            let says_something = !second.is_empty() || !unknown.is_empty();
            let len = says_something.then(|| u8::try_from(second.len()).expect("an address has a few bytes"));
            stated.rest = len.into_iter().chain(second).chain(unknown.iter().copied()).collect();
        })
    }

    /// The node's second address, if it has one.
    #[must_use]
    pub fn also_at(&self) -> Option<SocketAddr> {
        self.0.as_ref().and_then(|stated| second_address(&stated.rest).0)
    }

    /// For a node that is temporarily away: the time within which it said that it would be back.
    #[must_use]
    pub fn returns_within(&self) -> Option<Duration> {
        let seconds = self.0.as_ref().map_or(0, |stated| stated.back_within_s);
        (seconds > 0).then(|| Duration::from_secs(u64::from(seconds)))
    }

    /// The features that the node supports.
    #[must_use]
    pub fn features(&self) -> Features {
        self.0.as_ref().map_or(Features::NONE, |stated| stated.features)
    }

    /// The facts that this version does not understand.
    #[must_use]
    pub fn unknown(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |stated| second_address(&stated.rest).1)
    }

    /// The facts as sent on the wire: at most [`FACTS_LEN_MAX`] bytes, and no bytes for [`Facts::NONE`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Some(stated) = &self.0 else { return bytes };
        let (fabric, application) = (stated.features.fabric_bits(), stated.features.application_bits());
        let fields = [fabric, application, stated.back_within_s];
        let field_count = if stated.rest.is_empty() {
            fields.iter().rposition(|field| *field != 0).map_or(0, |last| last + 1).max(1)
        } else {
            fields.len()
        };
        fields[..field_count].iter().for_each(|field| put_varint(&mut bytes, *field));
        bytes.extend_from_slice(&stated.rest);
        bytes
    }

    /// Reads facts from the wire and keeps those that this version does not understand.
    ///
    /// # Errors
    /// See [`FactsError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FactsError> {
        if bytes.len() > FACTS_LEN_MAX {
            return Err(FactsError::TooLong { len: bytes.len() });
        }
        let (fabric, rest) = take_varint(bytes)?;
        let (application, rest) = take_varint(rest)?;
        let (back_within_s, rest) = take_varint(rest)?;
        Ok(Self::stated(Stated {
            features: Features::from_bits(fabric, application),
            back_within_s,
            rest: rest.into(),
        }))
    }
}

fn address_bytes(addr: SocketAddr) -> Vec<u8> {
    let port = addr.port().to_be_bytes();
    match addr.ip() {
        IpAddr::V4(ip) => [&port[..], &ip.octets()].concat(),
        IpAddr::V6(ip) => [&port[..], &ip.octets()].concat(),
    }
}

/// The second address at the front, and the rest. Bytes that are not an address count as unknown facts.
fn second_address(rest: &[u8]) -> (Option<SocketAddr>, &[u8]) {
    let Some((len, after)) = rest.split_first() else { return (None, rest) };
    let addr = match *len {
        0 => return (None, after),
        6 => after.first_chunk::<6>().map(|[p, q, ip @ ..]| (IpAddr::from(*ip), [*p, *q])),
        18 => after.first_chunk::<18>().map(|[p, q, ip @ ..]| (IpAddr::from(*ip), [*p, *q])),
        _ => None,
    };
    let Some((ip, port)) = addr else { return (None, rest) };
    (Some(SocketAddr::new(ip, u16::from_be_bytes(port))), &after[usize::from(*len)..])
}

/// Seven bits in each byte, the lowest first. The highest bit means that more bytes follow.
fn put_varint(bytes: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
}

/// The number at the front and the rest. The number is zero if there are no bytes left.
fn take_varint(bytes: &[u8]) -> Result<(u32, &[u8]), FactsError> {
    if bytes.is_empty() {
        return Ok((0, bytes));
    }
    let mut value = 0u64;
    for (at, byte) in bytes.iter().enumerate().take(5) {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            let value = u32::try_from(value).map_err(|_too_large| FactsError::Features)?;
            return Ok((value, &bytes[at + 1..]));
        }
    }
    Err(FactsError::Features)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn zeros_at_the_end_are_left_out() {
        let encoded = |fabric, application| Facts::of(Features::from_bits(fabric, application)).encode();
        assert_eq!(encoded(0, 0), [0u8; 0]);
        assert_eq!(encoded(1, 0), [1]);
        assert_eq!(encoded(0, 1), [0, 1]);
        assert_eq!(encoded(0x80, 0x7f), [0x80, 1, 0x7f]);
        assert_eq!(Facts::of(Features::NONE), Facts::NONE);
        assert_eq!(size_of::<Facts>(), 8, "there is one in every claim that is held");
    }

    #[test]
    fn the_facts_of_an_away_member_say_how_soon_it_returns() {
        let facts = Facts::of(Features::from_bits(5, 0));
        assert_eq!(facts.returns_within(), None);
        let away = facts.back_within(Duration::from_millis(59_001));
        assert_eq!((away.returns_within(), away.encode()), (Some(Duration::from_secs(60)), vec![5, 0, 60]));
        assert_eq!(away.features(), facts.features());
        assert_eq!(Facts::decode(&away.encode()), Ok(away));
        assert_eq!(Facts::NONE.back_within(Duration::ZERO).returns_within(), Some(Duration::from_secs(1)));
    }

    #[test]
    fn a_second_address_is_of_either_family() {
        for (addr, bytes) in [
            ("10.0.0.1:7000", vec![5, 0, 0, 6, 0x1b, 0x58, 10, 0, 0, 1]),
            ("[::1]:7000", [&[5, 0, 0, 18, 0x1b, 0x58][..], &[0; 15], &[1]].concat()),
        ] {
            let addr = addr.parse().unwrap();
            let facts = Facts::of(Features::from_bits(5, 0)).with_second_address(Some(addr));
            assert_eq!((facts.also_at(), facts.encode()), (Some(addr), bytes.clone()));
            assert_eq!(Facts::decode(&bytes), Ok(facts.clone()));
            let cut_short = Facts::decode(&bytes[..bytes.len() - 1]).unwrap();
            assert_eq!((cut_short.also_at(), cut_short.unknown()), (None, &bytes[3..bytes.len() - 1]), "carried on");
            assert_eq!(facts.with_second_address(None).encode(), [5]);
        }
    }

    #[test]
    fn bad_facts_are_named() {
        let decode = |bytes: &[u8]| Facts::decode(bytes).unwrap_err().to_string();
        assert_eq!(decode(&[0; FACTS_LEN_MAX + 1]), "65 bytes of capabilities: at most 64 are carried");
        assert_eq!(
            decode(&[0x80]),
            "the features, or the time until the node is back, cannot be read as a 32-bit number"
        );
        assert_eq!(
            decode(&[0xff, 0xff, 0xff, 0xff, 0x1f]),
            "the features, or the time until the node is back, cannot be read as a 32-bit number"
        );
        assert_eq!(
            decode(&[1, 0x80, 0x80, 0x80, 0x80, 0x80, 1]),
            "the features, or the time until the node is back, cannot be read as a 32-bit number"
        );
        let most = Facts::decode(&[0xff, 0xff, 0xff, 0xff, 0x0f]).unwrap();
        assert_eq!(most.features().fabric_bits(), u32::MAX);
    }

    /// A later version that understands more of the bytes prefers the same facts.
    #[test]
    fn facts_are_ordered_by_their_bytes() {
        let of = |bytes: &[u8]| Facts::decode(bytes).unwrap();
        let sorted = [&[][..], &[0, 1], &[1], &[1, 0, 7], &[0x80, 2], &[0x81, 1]];
        let mut facts = sorted.map(of);
        facts.reverse();
        facts.sort();
        assert_eq!(facts, sorted.map(of));
    }

    proptest! {
        /// Unknown facts are forwarded unchanged.
        #[test]
        fn unknown_facts_are_carried_on(
            fabric: u32, application: u32, back: u32, port: Option<u16>, unknown in prop::collection::vec(any::<u8>(), 0..=30),
        ) {
            let (features, also_at) = (Features::from_bits(fabric, application), port.map(|port| ([10, 0, 0, 1], port).into()));
            let rest = [&[0], &unknown[..]].concat().into();
            let facts = Facts::stated(Stated { features, back_within_s: back, rest }).with_second_address(also_at);
            let bytes = facts.encode();
            prop_assert!(bytes.len() <= FACTS_LEN_MAX);
            let read = Facts::decode(&bytes).unwrap();
            prop_assert_eq!((read.unknown(), read.also_at()), (&unknown[..], also_at));
            prop_assert_eq!((read.features().fabric_bits(), read.features().application_bits()), (fabric, application));
            prop_assert_eq!(read.encode(), bytes);
        }

        /// Encoding decoded bytes never makes them longer, and preserves their meaning.
        #[test]
        fn no_bytes_panic_or_grow(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(facts) = Facts::decode(&bytes) {
                let again = facts.encode();
                prop_assert!(again.len() <= bytes.len());
                prop_assert_eq!(Facts::decode(&again), Ok(facts));
            }
        }
    }
}
