//! How the application's own types travel: its entries, and its data about members.
//!
//! Openraft asks only that they implement serde's traits. Postcard is short and fast, but a reader must know exactly
//! what was written: it cannot read a tagged enum or a `serde_json::Value`, nor skip a field. MessagePack with field
//! names can.
#![deny(clippy::cast_possible_truncation)]

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::pool::encoding::{take_message_pack, write_message_pack};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// How deeply values may be nested in MessagePack. Reading recurses, and `serde_json` allows half of this.
const DEPTH_MAX: usize = 256;

/// How a node encodes the entries that it sends. Every node reads both formats, so the nodes need not agree.
///
/// ```
/// use cluster_manager::{Channel, Cluster};
/// use cluster_raft::{Encoding, RaftBuilder};
///
/// fn with_optional_fields(cluster: &Cluster) -> RaftBuilder {
///     RaftBuilder::new(cluster, Channel(20)).encoding(Encoding::MessagePack)
/// }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// Postcard, and MessagePack for a member once postcard has failed with it.
    ///
    /// Postcard has no field names. If fields are skipped, reordered or changed between versions, the bytes may happen
    /// to be readable as other values: choose [`MessagePack`](Self::MessagePack) for such types.
    #[default]
    Auto,
    /// MessagePack with field names, in which types may change as they may in JSON. Nodes of 0.2.0 cannot read it.
    MessagePack,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Postcard,
    MessagePack,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error(transparent)]
    Postcard(#[from] postcard::Error),
    #[error("{0}")]
    MessagePack(String),
    #[error("its parts do not fit together")]
    Misread,
}

impl Format {
    /// Appends a value.
    pub(crate) fn write(self, value: &impl Serialize, bytes: Vec<u8>) -> Result<Vec<u8>, FormatError> {
        if self == Self::Postcard {
            return Ok(postcard::to_extend(value, bytes)?);
        }
        write_message_pack(value, bytes).map_err(FormatError::MessagePack)
    }

    /// Takes a value from the front.
    pub(crate) fn take<T: DeserializeOwned>(self, bytes: &mut &[u8]) -> Result<T, FormatError> {
        if self == Self::Postcard {
            let (value, rest) = postcard::take_from_bytes(bytes)?;
            *bytes = rest;
            return Ok(value);
        }
        take_message_pack(bytes, DEPTH_MAX).map_err(FormatError::MessagePack)
    }

    /// Reads a value that must take all the bytes.
    pub(crate) fn read<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, FormatError> {
        let value = self.take(&mut bytes)?;
        if bytes.is_empty() { Ok(value) } else { Err(FormatError::Misread) }
    }
}

/// The format in use for one member.
#[derive(Debug)]
pub(crate) struct Choice {
    encoding: Encoding,
    postcard_failed: AtomicBool,
}

impl Choice {
    pub(crate) const fn new(encoding: Encoding) -> Self {
        Self { encoding, postcard_failed: AtomicBool::new(false) }
    }

    pub(crate) fn format(&self) -> Format {
        match self.encoding {
            Encoding::Auto if !self.postcard_failed.load(Ordering::Relaxed) => Format::Postcard,
            _ => Format::MessagePack,
        }
    }

    /// The format has failed. Returns whether another one is left; if not, the next attempt begins with the first again.
    pub(crate) fn fall_back(&self) -> bool {
        self.encoding == Encoding::Auto && !self.postcard_failed.fetch_xor(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    enum Tree {
        Leaf,
        In(#[expect(dead_code, reason = "only its depth matters")] Box<Self>),
    }

    #[test]
    fn enums_nest_deeper_than_json_may_but_not_without_limit() {
        let nested = |depth: usize| [b"\x81\xa2In".repeat(depth), b"\xa4Leaf".to_vec()].concat();
        Format::MessagePack.read::<Tree>(&nested(200)).expect("an entry holds JSON of 128 levels");
        for depth in [DEPTH_MAX + 1, 200_000] {
            let refused = Format::MessagePack.read::<Tree>(&nested(depth)).expect_err("too deep").to_string();
            assert!(refused.contains("depth"), "{refused}");
        }
    }
}
