//! The calls for which the positional `Call` has no room, tunnelled through it. `docs/dev/wire.md` has the bytes.
//!
//! An extension travels as the request of an ask for the empty key. An owner that does not know the extension refuses
//! that key and changes nothing, which the sender of a new variant must cope with. Extensions are MessagePack with names,
//! so a variant can be added, but none that 0.9.0 knows can be renamed, nor can its fields.
//!
//! A new variant needs a sender (`Address::ask` or `caller::call_for`), an arm in `Owner::answer`, a test of its bytes,
//! and a row in `docs/dev/wire.md`.
//!
//! A *message* is a stored request that a handler has left. A *timer* is one for a given time, and a *plain* message
//! runs at once. Due times are milliseconds since 1970.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Ask, Attempt, Call, Operation};
use crate::encoding::format::{self, KEY_LEN_MAX};

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extension {
    /// A read that gets a record without a value if the key still has the revision.
    Watch {
        key: String,
        unless: u64,
    },
    Hints(Vec<Hint>),
    /// Asks for a page of the whole group's keys, which comes as a `Vec<String>`.
    Keys(KeyRange),
    /// Asks for the last errors of messages, by their keys and ids.
    Errors(Vec<(String, Bytes)>),
    Mend(Mend),
    /// An ask with the fields that its owner need not know, because its caller never reads them either.
    Ask {
        key: String,
        id: Bytes,
        attempt: Option<Attempt>,
        version: u32,
        request: Bytes,
        unread: BTreeSet<u32>,
    },
}

/// What an operator wants done with the message that has this key, due time and id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mend {
    pub(crate) key: String,
    pub(crate) due: u64,
    pub(crate) id: Bytes,
    pub(crate) remedy: Remedy,
    /// Who wants it, for the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operator: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Remedy {
    /// Runs the message's handler now.
    Retry,
    /// Deletes the message without running it.
    Drop,
    /// Runs the handler even if the message uses fields of a later release.
    RetryIgnoringUnknownFields,
}

/// The owner's answer to a [`Mend`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mended {
    Done,
    /// The message is gone, or has another due time by now.
    NotThere,
    /// The handler has failed with this error. Nothing has changed.
    Failed(String),
}

/// A page of the keys that have a state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRange {
    pub(crate) prefix: String,
    pub(crate) after: Option<String>,
    pub(crate) limit: u32,
}

impl KeyRange {
    /// A full page of the longest keys (1 KiB each) takes about as much as the longest reply (1 MiB).
    pub(crate) const LIMIT_MAX: u32 = 1_000;

    pub(crate) fn check(&self) -> Result<(), String> {
        format::check_size("the prefix", self.prefix.as_bytes(), KEY_LEN_MAX)?;
        let after = self.after.as_deref().unwrap_or_default();
        format::check_size("the key to begin after", after.as_bytes(), KEY_LEN_MAX)?;
        if !(1..=Self::LIMIT_MAX).contains(&self.limit) {
            return Err(format!("the limit is {}, and must be 1 to {}", self.limit, Self::LIMIT_MAX));
        }
        Ok(())
    }

    /// The least key that the page could have.
    pub(crate) fn first(&self) -> String {
        self.after.as_ref().map(|after| format!("{after}\0")).unwrap_or_default().max(self.prefix.clone())
    }
}

/// Tells an owner that its shard has new messages in the store, so that it need not wait for its next poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) shard: u32,
    /// When the first of the new messages is due.
    pub(crate) earliest: u64,
    /// When the last plain message is due, or 0 if all are timers.
    pub(crate) latest: u64,
}

impl Extension {
    /// `patience_ms` is how long the owner may keep the call waiting for its key's turn, or for a change.
    pub(crate) fn into_call(self, patience_ms: u64) -> Call {
        let request = format::encode("it", &self, usize::MAX).expect("it is made of text and numbers");
        let operation = Operation::Ask(Ask { request, ..Ask::default() });
        Call { key: String::new(), patience_ms, operation }
    }

    /// Returns `None` for an ordinary call, and for an unknown extension, which is then refused for its empty key.
    pub(crate) fn of(call: &Call) -> Option<Self> {
        match &call.operation {
            Operation::Ask(Ask { request, .. }) if call.key.is_empty() => format::decode("it", request).ok(),
            _ => None,
        }
    }
}
