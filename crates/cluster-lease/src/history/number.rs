//! An era's number has three fields: the identity of its history, the recoveries so far, and the changes since the last
//! one.

use cluster_types::Seed;

use crate::message::Era;

const CHANGE_BITS: u32 = 17;
const RECOVERY_BITS: u32 = 9;

/// With the other fields, a number stays below 2^52.
const IDENTITY_BITS: u32 = 26;

impl Era {
    /// The identity that all eras of one history share. It is 0 in the state files of a history that 0.3.0 began.
    #[must_use]
    pub const fn history(&self) -> u64 {
        self.number >> (CHANGE_BITS + RECOVERY_BITS)
    }

    pub(crate) fn is_same(one: Option<&Self>, other: Option<&Self>) -> bool {
        one.map(|era| (era.number, &era.roster)) == other.map(|era| (era.number, &era.roster))
    }

    /// Whether this is a later era of the same history.
    pub(crate) const fn succeeds(&self, other: &Self) -> bool {
        self.history() == other.history() && self.number > other.number
    }

    /// As [`succeeds`](Self::succeeds), but not if both may be of different histories without an identity.
    pub(crate) const fn surely_succeeds(&self, other: &Self) -> bool {
        self.succeeds(other) && self.number >> CHANGE_BITS != 0
    }

    /// Above that of every era that the lost voters may have begun.
    pub(super) const fn number_after_recovery(&self) -> u64 {
        ((self.number >> CHANGE_BITS) + 1) << CHANGE_BITS
    }
}

/// The number of a first era, from the nonces of its voters.
pub(super) fn first(nonces: impl Iterator<Item = u64>) -> u64 {
    let seed = nonces.fold(Seed::new(0), |seed, nonce| seed.derive("history", nonce));
    let identity = (seed.get() >> (u64::BITS - IDENTITY_BITS)).max(1);
    identity << (CHANGE_BITS + RECOVERY_BITS) | 1
}
