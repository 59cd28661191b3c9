//! The protocol between a caller and a shard's owner: one `Call` gets one `Answer`. `docs/dev/wire.md` has the bytes.
//!
//! These types are encoded with postcard, which goes by position. Nodes of 0.9.0 read them, so no field or variant can
//! be added, removed or moved. A checksum covers their names, so none can be renamed either. A new kind of call
//! becomes an `extension`.
//!
//! To add a field to a call, follow `Ask::unread`: mark it `#[serde(skip)]`, add a variant of `Extension` that has it,
//! send that from `caller::call_for`, and unpack it in `Owner::answer`. The last release will refuse that variant, so
//! the caller must then fall back to the plain call.
//!
//! A shard's *token* is its owner's fencing token, which rises with each new owner. A shard's *clock* counts the
//! milliseconds for which it has been served. An *automatic* id is one that the user has not chosen.
#![deny(clippy::cast_possible_truncation)]

pub(crate) mod appendix;
pub(crate) mod extension;
#[cfg(test)]
pub(crate) mod of_0_9_0;

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_manager::{Channel, TypedRequest};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) key: String,
    /// How long the owner may keep the call waiting for its turn, or for a change.
    pub(crate) patience_ms: u64,
    pub(crate) operation: Operation,
}

impl TypedRequest for Call {
    /// No call uses this channel: each group gives its own to `Shards::on_channel`.
    const CHANNEL: Channel = Channel(0);
    type Reply = Answer;

    fn name() -> &'static str {
        "cluster-durable"
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Ask(Ask),
    /// Waits while the key has the revision `unless`.
    Read {
        unless: Option<u64>,
    },
}

/// A request for a key's handler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ask {
    /// The idempotency key, under which the owner stores the reply.
    pub(crate) id: Bytes,
    /// The attempt is `None` if the user has chosen the id.
    pub(crate) attempt: Option<Attempt>,
    /// The `Entity::VERSION` of the caller.
    pub(crate) version: u32,
    pub(crate) request: Bytes,
    /// The request's fields that its caller never reads, by their positions among the entries of all its maps. The
    /// owner may ignore those. Only `Extension::Ask` sends them.
    #[serde(skip)]
    pub(crate) unread: BTreeSet<u32>,
}

/// What lets an owner forget an automatic id early, and mostly spares it the look-up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The shard's token, as the caller knew it before any attempt could be applied.
    pub(crate) token: u64,
    /// The time on the shard's clock from which every attempt is refused.
    pub(crate) expires: u64,
    /// Whether an earlier attempt may have been applied, or may still be.
    pub(crate) is_repeat: bool,
}

/// An outcome, with the shard's token and clock, from which the caller makes its next `Attempt`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) token: u64,
    pub(crate) clock: u64,
    /// The reply to an ask, or the key's record for a read. The bytes are empty if the key has no record.
    pub(crate) outcome: Result<Bytes, Refusal>,
}

/// Why a call has no reply. Only after `Unknown` may the attempt have been applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The handler has refused the request on purpose, or the owner cannot serve an extension that it knows.
    Rejected(String),
    /// The handler has failed, or the key, the request or the state is unusable. An unknown extension gets this too.
    Failed(String),
    /// The id was applied with another request, or its key has been erased since.
    IdReused,
    /// The shard's clock has reached `Attempt::expires`.
    Expired,
    /// The call's deadline passed while it waited.
    Busy,
    /// The call would exceed a limit of its key or its owner.
    Full(String),
    /// Another attempt may succeed.
    Again(String),
    /// The owner cannot tell whether the commit has reached the store.
    Unknown(String),
}

impl Refusal {
    pub(crate) fn shard_moved() -> Self {
        Self::Again("the key's shard is moving, or is loaded again".into())
    }

    pub(crate) fn stale_answer() -> Self {
        Self::Again("the store's answer was out of date".into())
    }

    pub(crate) fn into_reason(self) -> String {
        match self {
            Self::Rejected(reason)
            | Self::Failed(reason)
            | Self::Full(reason)
            | Self::Again(reason)
            | Self::Unknown(reason) => reason,
            other => format!("{other:?}"),
        }
    }
}
