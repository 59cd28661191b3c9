//! The bytes that a store keeps, and their limits. `docs/dev/durable.md` describes them.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use cluster_manager::pool::encoding::{take_message_pack, write_message_pack};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::Refusal;

/// Fits an entry of PostgreSQL's indexes.
pub(crate) const KEY_LEN_MAX: usize = 1024;
pub(crate) const VALUE_LEN_MAX: usize = 1024 * 1024;
pub(crate) const MESSAGE_LEN_MAX: usize = 64 * 1024;

/// What a row counts beside its bytes, so that a limit in bytes also bounds the rows.
pub(crate) const ROW_OVERHEAD: usize = 1024;

const DEPTH_MAX: usize = 128;

/// Some 285,000 years. Sums of such times fit the signed integers of SQL.
const MILLIS_MAX: u64 = 1 << 53;

pub(crate) fn millis(duration: Duration) -> u64 {
    duration.as_nanos().div_ceil(1_000_000).min(MILLIS_MAX.into()) as u64
}

pub(crate) fn check_len(what: &str, text: &str) -> Result<(), String> {
    if (1..=KEY_LEN_MAX).contains(&text.len()) {
        return Ok(());
    }
    Err(format!("{what} has {} bytes, and must have 1 to {KEY_LEN_MAX}", text.len()))
}

pub(crate) fn encode(what: &str, value: &impl Serialize, len_max: usize) -> Result<Bytes, String> {
    let bytes = write_message_pack(value, Vec::with_capacity(64))
        .map_err(|error| format!("{what} cannot be encoded: {error}"))?;
    if bytes.len() > len_max {
        return Err(format!("{what} takes {} bytes, and at most {len_max} are allowed", bytes.len()));
    }
    Ok(bytes.into())
}

pub(crate) fn decode<T: DeserializeOwned>(what: &str, mut bytes: &[u8]) -> Result<T, String> {
    let value =
        take_message_pack(&mut bytes, DEPTH_MAX).map_err(|error| format!("{what} cannot be decoded: {error}"))?;
    if bytes.is_empty() {
        Ok(value)
    } else {
        Err(format!("{what} cannot be decoded: {} bytes are left over", bytes.len()))
    }
}

/// A state or a message as it is stored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    /// The user's version of the format.
    pub(crate) version: u32,
    /// The number of the turn that wrote it, within its shard. In a message, `attempts` may have replaced it.
    pub(crate) revision: u64,
    pub(crate) value: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn read(mut bytes: &'a [u8]) -> Result<Self, String> {
        let damaged = |_short| "the stored record is too short: restore or delete its row";
        let version = bytes.try_get_u32().map_err(damaged)?;
        let revision = bytes.try_get_u64().map_err(damaged)?;
        Ok(Self { version, revision, value: bytes })
    }

    /// 0 for no record.
    pub(crate) fn revision_of(bytes: &'a [u8]) -> u64 {
        Self::read(bytes).map_or(0, |record| record.revision)
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        [&self.version.to_be_bytes()[..], &self.revision.to_be_bytes(), self.value].concat().into()
    }

    pub(crate) fn check_version(&self, known: u32) -> Result<(), String> {
        if self.version <= known {
            return Ok(());
        }
        Err(format!("it was written in version {}, and this program has version {known}: upgrade it", self.version))
    }
}

/// The first byte of an id keeps its kinds apart. 0.5.0 gives all its messages that of a timer.
pub(crate) const TIMER: u8 = 2;
pub(crate) const PLAIN_MESSAGE: u8 = 3;

pub(crate) fn automatic_id(origin: [u8; 12], number: u64) -> Bytes {
    [&[0][..], &origin, &number.to_be_bytes()].concat().into()
}

pub(crate) fn given_id(key: &str, id: &str) -> Bytes {
    let hash = blake3::hash(&[&(key.len() as u32).to_be_bytes(), key.as_bytes(), id.as_bytes()].concat());
    [&[1], &hash.as_bytes()[..20]].concat().into()
}

/// The token keeps ids apart even after a store has gone back.
pub(crate) fn message_id(kind: u8, shard: u32, token: u64, turn: u64, index: u16) -> Bytes {
    [&[kind][..], &shard.to_be_bytes(), &token.to_be_bytes(), &turn.to_be_bytes(), &index.to_be_bytes()].concat().into()
}

/// What is kept under an id: a digest of the request, and its outcome. `None` if that outcome is not final.
pub(crate) fn receipt(request: &[u8], outcome: &Result<Bytes, Refusal>) -> Option<Bytes> {
    let (tag, rest) = match outcome {
        Ok(reply) => (0, &reply[..]),
        Err(Refusal::Rejected(words)) => (1, words.as_bytes()),
        Err(Refusal::Failed(words)) => (2, words.as_bytes()),
        Err(_) => return None,
    };
    Some([&blake3::hash(request).as_bytes()[..8], &[tag], rest].concat().into())
}

pub(crate) fn outcome_in(receipt: &Bytes, request: &[u8]) -> Result<Bytes, Refusal> {
    match receipt.strip_prefix(&blake3::hash(request).as_bytes()[..8]) {
        Some([0, reply @ ..]) => Ok(receipt.slice_ref(reply)),
        Some([1, words @ ..]) => Err(Refusal::Rejected(String::from_utf8_lossy(words).into_owned())),
        Some([2, words @ ..]) => Err(Refusal::Failed(String::from_utf8_lossy(words).into_owned())),
        _ => Err(Refusal::IdReused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bytes_keep_their_form() {
        let record = Record { version: 2, revision: 0x0103, value: b"\xc0" };
        assert_eq!(hex::encode(record.to_bytes()), "000000020000000000000103c0");
        assert_eq!(Record::read(&record.to_bytes()), Ok(record));
        assert!(Record::read(&[0; 11]).is_err());
        // BLAKE3 of no bytes begins with these eight.
        for (tag, outcome) in [Ok("A".into()), Err(Refusal::Rejected("A".into())), Err(Refusal::Failed("A".into()))]
            .into_iter()
            .enumerate()
        {
            let receipt = receipt(b"", &outcome).unwrap();
            assert_eq!(hex::encode(&receipt), format!("af1349b9f5f9a1a60{tag}41"));
            assert_eq!(outcome_in(&receipt, b""), outcome);
        }
        assert_eq!(given_id("ab", "c"), [&[1], &blake3::hash(b"\0\0\0\x02abc").as_bytes()[..20]].concat());
        assert_ne!(given_id("ab", "c"), given_id("a", "bc"));
        assert_eq!(automatic_id(*b"twelve bytes", 7), "\0twelve bytes\0\0\0\0\0\0\0\x07");
        assert_eq!(
            hex::encode(message_id(TIMER, 3, 4, 5, 6)),
            ["02", "00000003", "0000000000000004", "0000000000000005", "0006"].concat()
        );
    }
}
