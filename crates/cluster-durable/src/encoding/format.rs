//! Encodes the user's values as MessagePack, and sets the limits on what is stored. `docs/dev/durable.md` has the
//! bytes.
//!
//! A parameter `what` names the value in the error's text, as in "the key". Stores hold values up to these limits, so
//! no limit can be lowered.

use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::internal::encoding::{take_message_pack, write_message_pack};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A key of this length fits an entry of PostgreSQL's indexes.
pub(crate) const KEY_LEN_MAX: usize = 1024;
pub(crate) const VALUE_LEN_MAX: usize = 1024 * 1024;
pub(crate) const DEFAULT_MESSAGE_LEN_MAX: usize = 64 * 1024;

/// What a row counts beside its bytes, so that a limit in bytes also bounds the rows.
pub(crate) const ROW_OVERHEAD: usize = 1024;

/// This bound on nesting keeps the decoder from overflowing the stack.
const DEPTH_MAX: usize = 128;

/// This is some 285,000 years. Sums of such times fit the signed integers of SQL.
const MILLIS_MAX: u64 = 1 << 53;

/// Rounds up, so that nothing is due or expires early.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).map_or(MILLIS_MAX, |millis| millis.min(MILLIS_MAX))
}

/// A user's text for an error, with the characters escaped that would control a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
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

/// Compares bytes regardless of their order, in which two encodings of a `HashMap` or a `HashSet` may differ.
pub(crate) fn is_permutation(bytes: &[u8], others: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_u32; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    bytes == others || (bytes.len() == others.len() && counts(bytes) == counts(others))
}
