//! This node's connection ids: seven bytes that only the holder of its secret can make, and that outsiders cannot link
//! to each other.
//!
//! They have seven bytes and not eight because the id with which a peer opens a connection has at least eight (RFC
//! 9000, 7.2). A late answer to an abandoned connection is therefore never mistaken for a new connection. With eight
//! bytes, quinn would derive meaningless keys from the id, and random bits would decide whether the packet looks like a
//! new connection, which happens one time in four.

use cluster_identity::internal::hmac;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid, RandomConnectionIdGenerator};

use crate::transport::LinkClass;

/// The part that distinguishes ids: an encrypted counter, so that none repeats among 16 million.
///
/// Random bytes would not do. quinn does not check whether the id in a Retry packet is in use; if it is, the peer's
/// handshake goes to the wrong connection, and its dial times out.
const NONCE: usize = 3;

const SIGNATURE: usize = 4;

const LENGTH: usize = NONCE + SIGNATURE;

/// Generates connection ids and recognises them, even after a restart with the same secret: packets for a connection of
/// a former life are answered with a reset.
pub(super) struct ConnectionIds {
    key: hmac::Key,
    next: u64,
}

impl ConnectionIds {
    /// Uses a secret of the node, and a start value that no other process of the node has.
    pub(super) fn new(secret: &[u8], first: u64) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, secret), next: first }
    }

    /// Permutes the low 24 bits of a counter, with a Feistel network of four rounds (Luby and Rackoff, 1988).
    fn nonce(&self, counter: u64) -> [u8; NONCE] {
        const HALF: u64 = 0xfff;
        let (mut left, mut right) = (counter >> 12 & HALF, counter & HALF);
        for round in 0..4 {
            // The input is longer than a nonce, so the result is not the signature of any id.
            let tag = hmac::sign(&self.key, &(round << 12 | right).to_le_bytes());
            let mask = u64::from(u16::from_le_bytes([tag.as_ref()[0], tag.as_ref()[1]]));
            (left, right) = (right, (left ^ mask) & HALF);
        }
        let [a, b, c, ..] = (left << 12 | right).to_le_bytes();
        [a, b, c]
    }

    fn signed(&self, nonce: &[u8]) -> [u8; LENGTH] {
        let signature = hmac::sign(&self.key, &nonce[..NONCE]);
        let mut id = [0; LENGTH];
        id[..NONCE].copy_from_slice(&nonce[..NONCE]);
        id[NONCE..].copy_from_slice(&signature.as_ref()[..SIGNATURE]);
        id
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.next = self.next.wrapping_add(1);
        ConnectionId::new(&self.signed(&self.nonce(self.next)))
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        let known = id.get(..NONCE).is_some_and(|nonce| self.signed(nonce)[..] == id[..]);
        if known { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        LENGTH
    }

    fn cid_lifetime(&self) -> Option<std::time::Duration> {
        None
    }
}

/// What the length of a dial's first id tells the acceptor about the link. The hello would come too late, because quinn
/// fixes loss detection and the search for long packets with the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Announced {
    Control,
    /// Any other class.
    Data,
    /// Any other length, such as quinn's default of 20 bytes.
    Nothing,
}

const FIRST_LEN_CONTROL: usize = 18;
const FIRST_LEN_DATA: usize = 19;

impl Announced {
    pub(super) fn by(first_id: &ConnectionId) -> Self {
        match first_id.len() {
            FIRST_LEN_CONTROL => Self::Control,
            FIRST_LEN_DATA => Self::Data,
            _ => Self::Nothing,
        }
    }

    pub(super) const fn of(class: LinkClass) -> Self {
        match class {
            LinkClass::Control => Self::Control,
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk => Self::Data,
        }
    }
}

/// The id with which the `nth` dial of an endpoint opens its connection. Without a seed it is random.
pub(super) fn first_of_dial(class: LinkClass, seed: Option<[u8; 32]>, nth: u64) -> ConnectionId {
    let len = if class == LinkClass::Control { FIRST_LEN_CONTROL } else { FIRST_LEN_DATA };
    let Some(seed) = seed else { return RandomConnectionIdGenerator::new(len).generate_cid() };
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &seed), &nth.to_le_bytes());
    ConnectionId::new(&tag.as_ref()[..len])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn they_are_known_again_by_the_same_secret_and_by_no_other() {
        let (mut ids, after, stranger) =
            (ConnectionIds::new(b"a", 7), ConnectionIds::new(b"a", 9), ConnectionIds::new(b"b", 7));
        let made: BTreeSet<Vec<u8>> = (0..20_000).map(|_| ids.generate_cid().to_vec()).collect();
        assert_eq!(made.len(), 20_000, "among as many random ones, a dozen would repeat");
        for id in made.iter().take(100) {
            assert_eq!(id.len(), 7);
            let id = ConnectionId::new(id);
            assert!(ids.validate(&id).is_ok() && after.validate(&id).is_ok() && stranger.validate(&id).is_err());
        }
        assert!(ids.validate(&ConnectionId::new(&[0; 7])).is_err() && ids.validate(&ConnectionId::new(&[])).is_err());
        let mut again = ConnectionIds::new(b"a", 1_000_000);
        assert!(!made.contains(&again.generate_cid().to_vec()), "another process draws others");
    }

    #[test]
    fn a_first_id_has_19_bytes_unless_it_opens_a_control_link() {
        let classes = [LinkClass::Control, LinkClass::Data, LinkClass::Private, LinkClass::Bulk];
        for seed in [None, Some([1; 32])] {
            let ids = classes.map(|class| first_of_dial(class, seed, 0));
            assert_eq!(ids.map(|id| id.len()), [18, 19, 19, 19]);
            assert_eq!(ids.each_ref().map(Announced::by), classes.map(Announced::of));
        }
        assert_eq!(Announced::by(&ConnectionId::new(&[0; 20])), Announced::Nothing);
    }

    #[test]
    fn successive_ids_look_unrelated() {
        let ids = ConnectionIds::new(b"a", 0);
        let nonce = |counter| ids.nonce(counter).iter().fold(0, |word, byte| word << 8 | u32::from(*byte));
        let flips: Vec<u32> = (0..400).map(|counter| nonce(counter) ^ nonce(counter + 1)).collect();
        for bit in 0..24 {
            let flipped = flips.iter().filter(|flips| *flips >> bit & 1 == 1).count();
            assert!((150..250).contains(&flipped), "bit {bit} changes {flipped} times in 400");
        }
    }
}
