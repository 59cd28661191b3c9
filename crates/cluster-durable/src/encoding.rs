//! How values and ids become the bytes that are stored and sent. Nothing here does I/O.
//!
//! Stores hold these bytes, so a layout never changes. `docs/dev/durable.md` lists the layouts.
#![deny(clippy::cast_possible_truncation)]

pub(crate) mod ambiguous_options;
pub(crate) mod canonical;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod message_id;
pub(crate) mod record;
pub(crate) mod request_id;
pub(crate) mod strict_json;
pub(crate) mod trace;
pub(crate) mod unknown_fields;

/// The hash of a name that counts only for one key. The key's length keeps the two apart.
fn hash_within(key: &str, name: &str) -> blake3::Hash {
    let key_len = u32::try_from(key.len()).expect("a key's length is checked before it is used");
    blake3::hash(&[&key_len.to_be_bytes(), key.as_bytes(), name.as_bytes()].concat())
}
