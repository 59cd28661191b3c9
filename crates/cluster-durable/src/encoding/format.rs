//! The bytes that a store keeps, and their limits. `docs/dev/durable.md` describes them.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use cluster_manager::pool::encoding::{take_message_pack, write_message_pack};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Fits an entry of PostgreSQL's indexes.
pub(crate) const KEY_LEN_MAX: usize = 1024;
pub(crate) const VALUE_LEN_MAX: usize = 1024 * 1024;
pub(crate) const MESSAGE_LEN_MAX: usize = 64 * 1024;

/// What a row counts beside its bytes, so that a limit in bytes also bounds the rows.
pub(crate) const ROW_OVERHEAD: usize = 1024;

pub(crate) const HOW_VALUES_CHANGE: &str = "`Some(None)` and `Some(())` come back as `None`, a skipped field as its default, and an \
                                 untagged variant as the first that fits";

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
    check_size(what, &bytes, len_max).map(|()| bytes.into())
}

pub(crate) fn check_size(what: &str, bytes: &[u8], len_max: usize) -> Result<(), String> {
    if bytes.len() > len_max {
        return Err(format!("{what} takes {} bytes, and at most {len_max} are allowed", bytes.len()));
    }
    Ok(())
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

/// Two encodings of a value with a `HashMap` or a `HashSet` differ in their order.
pub(crate) fn is_permutation(bytes: &[u8], others: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_u32; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    bytes == others || (bytes.len() == others.len() && counts(bytes) == counts(others))
}

/// The type of a message need not be comparable. So this compares a second encoding, which tells every `Some` from `None`.
pub(crate) fn check_message<T: Serialize>(sent: &T, decoded: &T) -> Result<(), String> {
    let [sent, decoded] = [sent, decoded].map(|value| postcard::to_stdvec(value).unwrap_or_default());
    if is_permutation(&sent, &decoded) {
        Ok(())
    } else {
        Err(format!("a message does not come back as it was: {HOW_VALUES_CHANGE}"))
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
        let damaged = |_short| "its row is damaged";
        let version = bytes.try_get_u32().map_err(damaged)?;
        let revision = bytes.try_get_u64().map_err(damaged)?;
        Ok(Self { version, revision, value: bytes })
    }

    /// The error names the state, since it also shows as that of the key's messages.
    pub(crate) fn read_state(bytes: &'a [u8]) -> Result<Self, String> {
        Self::read(bytes).map_err(|why| format!("the key's stored state cannot be read, because {why}"))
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

pub(crate) fn automatic_id(origin: [u8; 12], number: u64) -> Bytes {
    [&[0][..], &origin, &number.to_be_bytes()].concat().into()
}

pub(crate) fn given_id(key: &str, id: &str) -> Bytes {
    let hash = blake3::hash(&[&(key.len() as u32).to_be_bytes(), key.as_bytes(), id.as_bytes()].concat());
    [&[1], &hash.as_bytes()[..20]].concat().into()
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
        assert_eq!(given_id("ab", "c"), [&[1], &blake3::hash(b"\0\0\0\x02abc").as_bytes()[..20]].concat());
        assert_ne!(given_id("ab", "c"), given_id("a", "bc"));
        assert_eq!(automatic_id(*b"twelve bytes", 7), "\0twelve bytes\0\0\0\0\0\0\0\x07");
    }
}
