//! What callers and owners say to each other since 0.6. `docs/wire.md` has the bytes.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::format;
use crate::wire::{Call, Operation};

/// What 0.5.0 does not know. It travels as the request for an empty key, which that version refuses without complaint.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extension {
    /// A read that gets a record without a value if the key still has the revision.
    Watch {
        key: String,
        unless: u64,
    },
    Hints(Vec<Hint>),
}

/// Says that a shard has new messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) shard: u32,
    /// When the first of them is due.
    pub(crate) earliest: u64,
    /// When the last plain one is, or 0.
    pub(crate) latest: u64,
}

impl Extension {
    pub(crate) fn into_call<E>(self, patience_ms: u64) -> Call<E> {
        let request = format::encode("it", &self, usize::MAX).expect("it is made of text and numbers");
        let operation = Operation::Ask { id: Bytes::new(), attempt: None, version: 0, request };
        Call { key: String::new(), patience_ms, operation, entity: PhantomData }
    }

    /// One that this version does not know is refused for its empty key too.
    pub(crate) fn of<E>(call: &Call<E>) -> Option<Self> {
        match &call.operation {
            Operation::Ask { request, .. } if call.key.is_empty() => format::decode("it", request).ok(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In MessagePack, `81` and `82` begin maps of one and two entries, `91` a list of one, and `a0` plus its length a text.
    #[test]
    fn extensions_keep_their_bytes() {
        for (extension, bytes) in [
            (Extension::Watch { key: "k".into(), unless: 7 }, &b"\x81\xa5Watch\x82\xa3key\xa1k\xa6unless\x07"[..]),
            (
                Extension::Hints(vec![Hint { shard: 1, earliest: 2, latest: 3 }]),
                b"\x81\xa5Hints\x91\x83\xa5shard\x01\xa8earliest\x02\xa6latest\x03",
            ),
        ] {
            let sent = postcard::to_stdvec(&extension.into_call::<()>(5)).unwrap();
            assert_eq!(sent, [&[0, 5, 0, 0, 0, 0, bytes.len() as u8], bytes].concat());
            assert!(Extension::of(&postcard::from_bytes::<Call<()>>(&sent).unwrap()).is_some());
        }
    }
}
