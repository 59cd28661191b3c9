//! The calls for which the positional `Call` has no room, tunnelled through it. `docs/dev/wire.md` has the bytes.
//!
//! An extension travels as the request of an ask for the empty key. An owner that does not know the extension refuses
//! that key and changes nothing, which the sender of a new variant must cope with. Extensions are MessagePack with names,
//! so a variant can be added, but none that 0.9.0 knows can be renamed, nor can its fields.
//!
//! A new variant needs a sender (`Address::ask` or `caller::call_for`), an arm in `Owner::answer`, and its bytes in the
//! test below and in `docs/dev/wire.md`.
//!
//! A *message* is a stored request that a handler has left. A *timer* is one for a given time, and a *plain* message
//! runs at once. Due times are milliseconds since 1970.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Ask, Attempt, Call, Operation, Refusal};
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

#[cfg(test)]
mod tests {
    use super::*;

    /// In MessagePack, `81` and `82` begin maps of one and two entries, `91` a list of one, `a0` plus its length a
    /// text, and `c4` bytes.
    #[test]
    fn extensions_keep_their_bytes() {
        for (extension, bytes) in [
            (Extension::Watch { key: "k".into(), unless: 7 }, &b"\x81\xa5Watch\x82\xa3key\xa1k\xa6unless\x07"[..]),
            (
                Extension::Hints(vec![Hint { shard: 1, earliest: 2, latest: 3 }]),
                b"\x81\xa5Hints\x91\x83\xa5shard\x01\xa8earliest\x02\xa6latest\x03",
            ),
            (
                Extension::Keys(KeyRange { prefix: "p".into(), after: None, limit: 9 }),
                b"\x81\xa4Keys\x83\xa6prefix\xa1p\xa5after\xc0\xa5limit\x09",
            ),
            (Extension::Errors(vec![("k".into(), "i".into())]), b"\x81\xa6Errors\x91\x92\xa1k\xc4\x01i"),
            (
                Extension::Mend(Mend { key: "k".into(), due: 7, id: "i".into(), remedy: Remedy::Drop, operator: None }),
                b"\x81\xa4Mend\x84\xa3key\xa1k\xa3due\x07\xa2id\xc4\x01i\xa6remedy\xa4Drop",
            ),
            (
                Extension::Mend(Mend {
                    key: "k".into(),
                    due: 7,
                    id: "i".into(),
                    remedy: Remedy::RetryIgnoringUnknownFields,
operator: Some("o".into()),
                }),
                b"\x81\xa4Mend\x85\xa3key\xa1k\xa3due\x07\xa2id\xc4\x01i\xa6remedy\xbaRetryIgnoringUnknownFields\
                  \xa8operator\xa1o",
            ),
            (
                Extension::Ask {
                    key: "k".into(),
                    id: "i".into(),
                    attempt: Some(Attempt { token: 5, expires: 6, is_repeat: true }),
                    version: 2,
                    request: "r".into(),
                    unread: [3].into(),
                },
                b"\x81\xa3Ask\x86\xa3key\xa1k\xa2id\xc4\x01i\xa7attempt\x83\xa5token\x05\xa7expires\x06\xa9is_repeat\xc3\
                  \xa7version\x02\xa7request\xc4\x01r\xa6unread\x91\x03",
            ),
        ] {
            let sent = postcard::to_vec(&extension.into_call(5)).unwrap();
            assert_eq!(sent, [&[0, 5, 0, 0, 0, 0, bytes.len().try_into().unwrap()], bytes].concat());
            assert!(Extension::of(&postcard::from_bytes::<Call>(&sent).unwrap()).is_some());
        }
    }
}
