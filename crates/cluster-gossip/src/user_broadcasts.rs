//! User broadcasts: small messages that gossip carries to all members. They have their own share of each datagram, so
//! that they and the news of members cannot crowd each other out.
//!
//! Delivery is best effort: each member receives a broadcast at most once, and almost certainly once while the cluster
//! is connected. There are no acknowledgements, and nothing is sent again after its rounds are over. For stronger
//! guarantees, send messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::{Life, NodeId};

use crate::proof::Proof;

/// The longest payload, in bytes. With its origin and an Ed25519 signature, it takes a third of a datagram at most.
pub const BROADCAST_LEN_MAX: usize = 200;

/// How many broadcasts may be in flight at once. Beyond that, a new one of this node is rejected, and one from another
/// node replaces the one that was sent most often.
pub const BROADCASTS_MAX: usize = 64;

/// How many of an origin's latest broadcasts are told apart. Older ones count as received.
const WINDOW: u64 = 64;

/// Identifies a broadcast.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BroadcastId {
    /// The member that sent it.
    pub origin: NodeId,
    /// The run of the origin's process.
    pub life: Life,
    /// Its number, counted by the origin from 1.
    pub seq: u64,
}

/// One broadcast.
///
/// ```
/// use cluster_gossip::internal::wire::Datagram;
/// use cluster_gossip::internal::Broadcast;
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Seed};
/// use cluster_gossip::{Output, PeerInfo, Prejoined, SwimConfig};
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let alive = |name: &str, port| {
///     let addr = std::net::SocketAddr::from(([10, 0, 0, 1], port));
///     Claim::alive(name.parse().expect("a name"), Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms), addr)
/// };
/// let claims = [alive("a", 1), alive("b", 2)];
/// let both = Prejoined::new(SwimConfig::lan(), &"demo".parse()?, &claims, Seed::new(1), now);
/// let [mut a, mut b] = claims.clone().map(|own| both.core_of(own, boot_ms, Seed::new(1), now));
/// a.handle_link_up(now, PeerInfo::from(&claims[1]));
///
/// // a's next datagrams carry it, and b delivers it once, however often it arrives.
/// a.broadcast(now, b"config 7")?;
/// while let Some(output) = a.poll_output() {
///     let Output::Datagram { bytes, .. } = output else { continue };
///     for (Broadcast { id, payload }, _signature) in Datagram::decode(&bytes)?.broadcasts {
///         assert_eq!((id.origin.as_str(), id.seq, &*payload), ("a", 1, b"config 7".as_slice()));
///     }
///     b.handle_datagram(now, &claims[0].node, &bytes);
///     b.handle_datagram(now, &claims[0].node, &bytes);
/// }
/// let heard = std::iter::from_fn(|| b.poll_output()).filter(|output| matches!(output, Output::Broadcast { .. }));
/// assert_eq!(heard.count(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broadcast {
    /// Its origin and number.
    pub id: BroadcastId,
    /// Its content.
    pub payload: Arc<[u8]>,
}

/// Why a broadcast was rejected.
///
/// ```
/// use cluster_gossip::BROADCAST_LEN_MAX;
/// use cluster_gossip::{BroadcastError, Swim, SwimConfig};
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Metadata, Seed};
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let (life, incarnation) = (Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms));
/// let own = Claim::alive("a".parse()?, life, incarnation, "10.0.0.1:4000".parse()?);
/// let mut swim = Swim::new(SwimConfig::lan(), &"demo".parse()?, own, Metadata::default(), boot_ms, Seed::new(1), now);
///
/// let long = [0; BROADCAST_LEN_MAX + 1];
/// assert_eq!(swim.broadcast(now, &long), Err(BroadcastError::TooLong { len: long.len() }));
///
/// swim.leave(now);
/// assert_eq!(swim.broadcast(now, b"too late"), Err(BroadcastError::Leaving));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BroadcastError {
    /// The payload is too long.
    #[error("the broadcast is {len} bytes long: at most {BROADCAST_LEN_MAX} are allowed; send it as a message")]
    TooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// Too many broadcasts are in flight.
    #[error("{BROADCASTS_MAX} broadcasts are in flight: wait for their rounds to end")]
    Full,
    /// The node is leaving.
    #[error("the node is leaving")]
    Leaving,
}

#[derive(Debug)]
struct Piece {
    broadcast: Broadcast,
    /// The origin's signature, if this node has verified it.
    proof: Option<Proof>,
    times_sent: u32,
}

/// Which broadcasts of an origin's life were received, and which of them with a valid signature.
#[derive(Debug, Clone, Copy)]
struct Heard {
    life: Life,
    received: Window,
    proven: Window,
}

/// A set of numbers.
#[derive(Debug, Clone, Copy, Default)]
struct Window {
    highest: u64,
    /// Bit n is set if number `highest - n` was received.
    bits: u64,
}

impl Window {
    /// Marks a number as received; returns whether it is new.
    const fn note(&mut self, seq: u64) -> bool {
        if seq > self.highest {
            let by = seq - self.highest;
            self.bits = if by < WINDOW { self.bits << by } else { 0 } | 1;
            self.highest = seq;
            return true;
        }
        if self.has(seq) {
            return false;
        }
        self.bits |= 1 << (self.highest - seq);
        true
    }

    const fn has(&self, seq: u64) -> bool {
        let Some(behind) = self.highest.checked_sub(seq) else { return false };
        behind >= WINDOW || self.bits >> behind & 1 == 1
    }
}

/// Broadcasts in flight, and which ones were received.
#[derive(Debug, Default)]
pub(crate) struct UserBroadcasts {
    pieces: Vec<Piece>,
    heard: BTreeMap<NodeId, Heard>,
    own_seq: u64,
    /// How many were rejected or replaced for lack of room.
    over_limit: u64,
}

impl UserBroadcasts {
    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// How many broadcasts were rejected for lack of room, or replaced before their rounds were over.
    pub(crate) const fn over_limit(&self) -> u64 {
        self.over_limit
    }

    /// Starts a broadcast of this node.
    pub(crate) fn begin(&mut self, origin: NodeId, life: Life, payload: &[u8]) -> Result<Broadcast, BroadcastError> {
        if payload.len() > BROADCAST_LEN_MAX {
            return Err(BroadcastError::TooLong { len: payload.len() });
        }
        if self.pieces.len() >= BROADCASTS_MAX {
            self.over_limit += 1;
            return Err(BroadcastError::Full);
        }
        self.own_seq += 1;
        let id = BroadcastId { origin, life, seq: self.own_seq };
        let broadcast = Broadcast { id, payload: payload.into() };
        self.queue(broadcast.clone(), None);
        Ok(broadcast)
    }

    /// Records a received broadcast; returns whether it is new. `life` is the origin's life as this node knows it.
    pub(crate) fn hear(&mut self, broadcast: &Broadcast, life: Life) -> bool {
        let BroadcastId { origin, life: origin_life, seq } = &broadcast.id;
        if *origin_life != life || broadcast.payload.len() > BROADCAST_LEN_MAX {
            return false;
        }
        let fresh = Heard { life, received: Window::default(), proven: Window::default() };
        let heard = self.heard.entry(origin.clone()).or_insert(fresh);
        if heard.life != life {
            *heard = fresh;
        }
        if *seq == 0 || !heard.received.note(*seq) {
            cluster_sites::sometimes!(crate::sites::BROADCAST_TWICE, *seq != 0);
            return false;
        }
        self.queue(broadcast.clone(), None);
        true
    }

    /// Whether a signature of this broadcast would be news. Each is checked only once.
    pub(crate) fn lacks_proof(&self, id: &BroadcastId) -> bool {
        id.seq != 0 && self.heard.get(&id.origin).is_none_or(|heard| heard.life != id.life || !heard.proven.has(id.seq))
    }

    /// A broadcast that was begun or heard has this valid signature. Its rounds begin anew, with the signature.
    pub(crate) fn prove(&mut self, broadcast: Broadcast, proof: Proof) {
        if let Some(heard) = self.heard.get_mut(&broadcast.id.origin) {
            heard.proven.note(broadcast.id.seq);
        }
        self.pieces.retain(|piece| piece.broadcast.id != broadcast.id);
        self.queue(broadcast, Some(proof));
    }

    fn queue(&mut self, broadcast: Broadcast, proof: Option<Proof>) {
        if self.pieces.len() >= BROADCASTS_MAX {
            let most_sent = (0..self.pieces.len()).max_by_key(|&i| self.pieces[i].times_sent);
            most_sent.map(|i| self.pieces.swap_remove(i));
            self.over_limit += 1;
        }
        self.pieces.push(Piece { broadcast, proof, times_sent: 0 });
    }

    /// The signature of a broadcast in flight.
    pub(crate) fn proof_of(&self, id: &BroadcastId) -> Option<&Proof> {
        self.pieces.iter().find(|piece| piece.broadcast.id == *id)?.proof.as_ref()
    }

    /// The longest signature of those in flight.
    pub(crate) fn longest_proof(&self) -> Option<&Proof> {
        self.pieces.iter().filter_map(|piece| piece.proof.as_ref()).max_by_key(|proof| proof.as_bytes().len())
    }

    /// The broadcasts to send next, least sent first.
    pub(crate) fn next(&self) -> Vec<&Broadcast> {
        let mut pieces: Vec<&Piece> = self.pieces.iter().collect();
        pieces.sort_by(|a, b| a.times_sent.cmp(&b.times_sent).then_with(|| a.broadcast.id.cmp(&b.broadcast.id)));
        pieces.into_iter().map(|piece| &piece.broadcast).collect()
    }

    /// Counts these as sent once more. A broadcast is done after `limit` times.
    pub(crate) fn note_sent(&mut self, sent: &[BroadcastId], limit: u32) {
        for piece in self.pieces.iter_mut().filter(|piece| sent.contains(&piece.broadcast.id)) {
            piece.times_sent += 1;
        }
        self.pieces.retain(|piece| piece.times_sent < limit);
    }

    /// Forgets a member, and which of its broadcasts were received.
    pub(crate) fn forget(&mut self, origin: &NodeId) {
        self.heard.remove(origin);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn origin() -> NodeId {
        "o".parse().unwrap()
    }

    fn broadcast(seq: u64, life: u32) -> Broadcast {
        let id = BroadcastId { origin: origin(), life: Life::new(1, life), seq };
        Broadcast { id, payload: b"x".as_slice().into() }
    }

    #[test]
    fn each_is_heard_once_and_a_new_life_counts_anew() {
        let mut news = UserBroadcasts::default();
        let mut hear = |seq, life, known| news.hear(&broadcast(seq, life), Life::new(1, known));
        assert!(hear(3, 1, 1) && !hear(3, 1, 1) && hear(1, 1, 1) && !hear(1, 1, 1));
        assert!(!hear(0, 1, 1), "numbers begin at 1");
        assert!(hear(70, 1, 1));
        assert!(hear(7, 1, 1) && !hear(6, 1, 1), "64 are told apart, older ones count as heard");
        assert!(!hear(71, 2, 1), "a life that is not the one known says nothing");
        assert!(hear(1, 2, 2) && !hear(1, 2, 2));
    }

    #[test]
    fn the_least_sent_goes_first_and_each_is_done_after_its_rounds() {
        let mut news = UserBroadcasts::default();
        for i in 1..=3 {
            news.begin(origin(), Life::new(1, 1), &[i]).unwrap();
        }
        let order = |news: &UserBroadcasts| news.next().iter().map(|b| b.id.seq).collect::<Vec<_>>();
        assert_eq!(order(&news), [1, 2, 3]);
        news.note_sent(&[broadcast(1, 1).id], 2);
        assert_eq!(order(&news), [2, 3, 1]);
        news.note_sent(&[broadcast(1, 1).id, broadcast(2, 1).id], 2);
        assert_eq!(order(&news), [3, 2]);
        news.note_sent(&[broadcast(2, 1).id, broadcast(3, 1).id], 1);
        assert!(news.is_empty());
    }

    #[test]
    fn broadcasts_are_limited_in_size_and_in_number_in_flight() {
        let mut news = UserBroadcasts::default();
        let life = Life::new(1, 1);
        assert_eq!(news.begin(origin(), life, &[0; 201]), Err(BroadcastError::TooLong { len: 201 }));
        for _ in 0..BROADCASTS_MAX {
            news.begin(origin(), life, &[0; 200]).unwrap();
        }
        assert_eq!(news.begin(origin(), life, b"x"), Err(BroadcastError::Full));
        news.note_sent(&[broadcast(9, 1).id], 5);
        let other = BroadcastId { origin: "p".parse().unwrap(), life, seq: 1 };
        assert!(news.hear(&Broadcast { id: other.clone(), payload: b"y".as_slice().into() }, life));
        assert_eq!(news.next().len(), BROADCASTS_MAX);
        assert!(news.next().iter().all(|b| b.id.seq != 9), "the most told one gave way");
        assert!(news.next().iter().any(|b| b.id == other));
        assert_eq!(news.over_limit(), 2, "one was not taken, and one gave way");
    }

    proptest! {
        /// Within the window, only the first occurrence of a number is new.
        #[test]
        fn the_window_is_a_set(seqs in prop::collection::vec(1u64..64, 0..100)) {
            let mut news = UserBroadcasts::default();
            let mut seen = BTreeSet::new();
            for seq in seqs {
                prop_assert_eq!(news.hear(&broadcast(seq, 1), Life::new(1, 1)), seen.insert(seq));
            }
        }
    }
}
