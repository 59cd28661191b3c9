//! How typed values become bytes, and why that fails.
//!
//! Typed messages, requests and streaming calls name an [`Encoding`] in their trait, and the layers above call `encode`
//! and `decode` with it. Nodes of different versions read the bytes. So those of an existing encoding never change, and
//! another format for serde becomes a new variant. `Protobuf` is no variant, but a wrapper that serde sees as bytes.
//!
//! A new variant also needs a mark of its own in `typed.rs`. The mark is the two bytes in front of a typed body, and
//! `mark_in` there tells only postcard from all other encodings.
//!
//! The input comes from other nodes, so bytes that do not fit must give an error. Only MessagePack limits the depth.
//! postcard nests as deeply as the type allows, so with a recursive type, deep input can overflow the stack.

#[cfg(feature = "protobuf")]
mod protobuf;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

#[cfg(feature = "protobuf")]
pub use protobuf::Protobuf;

/// How deeply MessagePack may nest, as for JSON in `serde_json`: deeper input could exhaust the stack.
const DEPTH_MAX: usize = 128;

/// The encoding of a [typed message](crate::TypedMessage), a [request](crate::TypedRequest) and its reply, or the items
/// of a [call](crate::StreamingCall). Both sides must use the same one, so choose it before a type's first release.
///
/// ```
/// use cluster_pool::{Channel, Encoding, TypedRequest};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Search {
///     text: String,
///     /// Added later. Older nodes ignore it, and their requests arrive with `None`.
///     limit: Option<u32>,
/// }
///
/// impl TypedRequest for Search {
///     const CHANNEL: Channel = Channel(1);
///     const ENCODING: Encoding = Encoding::MessagePack;
///     type Reply = Vec<String>;
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Encoding {
    /// [postcard](https://docs.rs/postcard): short and fast, without names. Both sides need the same fields in the same
    /// order. It cannot carry `serde_json::Value`, nor types with `tag`, `untagged`, `flatten` or
    /// `skip_serializing_if`.
    ///
    /// It can decode another version of a type to wrong values, without an error. Use `MessagePack` for types that may
    /// change.
    ///
    /// It does not limit nesting, so a deeply nested value of a recursive type overflows the receiver's stack, which
    /// ends the process. Use `MessagePack` for such types: it refuses more than 128 levels.
    #[default]
    Postcard,
    /// [MessagePack](https://docs.rs/rmp-serde) with the names of fields and variants. Unknown fields are ignored, and
    /// missing ones that are optional or have a `default` are filled in. All of serde's attributes work.
    ///
    /// `Some(None)`, `Some(())` and `Some(Value::Null)` arrive as `None`: use an enum to tell "clear" from "leave". A
    /// `Vec<u8>` is written as a list of numbers: use `Bytes`.
    MessagePack,
}

/// Why a value cannot be decoded.
pub(crate) enum Undecodable {
    /// The type needs an encoding that describes itself. No bytes would do.
    Type,
    /// These bytes do not fit the type.
    Bytes(String),
}

impl Encoding {
    /// Appends a value to `bytes`.
    pub(crate) fn encode<T: Serialize>(self, value: &T, bytes: Vec<u8>) -> Result<Vec<u8>, String> {
        match self {
            Self::Postcard => postcard::to_extend(value, bytes).map_err(|error| match error {
                postcard::Error::SerializeSeqLengthUnknown => {
                    "postcard must know the length of each map and sequence in \
                    advance, which `#[serde(flatten)]` prevents: use `Encoding::MessagePack`"
                        .to_owned()
                }
                other => other.to_string(),
            }),
            Self::MessagePack => write_message_pack(value, bytes),
        }
    }

    /// Decodes all of `bytes`.
    pub(crate) fn decode<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, Undecodable> {
        let (value, rest) = match self {
            Self::Postcard => postcard::take_from_bytes(bytes).map_err(explain)?,
            Self::MessagePack => (take_message_pack(&mut bytes, DEPTH_MAX).map_err(Undecodable::Bytes)?, bytes),
        };
        if rest.is_empty() { Ok(value) } else { Err(Undecodable::Bytes(format!("{} bytes are left over", rest.len()))) }
    }
}

/// Appends a value in MessagePack. `cluster-raft` and `cluster-durable` store data with this.
#[doc(hidden)]
pub fn write_message_pack(value: &impl Serialize, mut bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    // Inside `tag`, `untagged` and `flatten`, serde always reads the human-readable form of types that have two, such
    // as addresses. So that form is written everywhere.
    let mut writer = rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_human_readable();
    value.serialize(&mut writer).map_err(|error| error.to_string())?;
    Ok(bytes)
}

/// Takes a value in MessagePack from the front, unless it nests too deeply. `cluster-raft` and `cluster-durable` read
/// stored data with this.
#[doc(hidden)]
pub fn take_message_pack<T: DeserializeOwned>(bytes: &mut &[u8], depth_max: usize) -> Result<T, String> {
    // The reader does not count the depth of enums, so a first pass sees them as the maps that they are.
    let mut probe = rmp_serde::Deserializer::from_read_ref(*bytes);
    // The reader subtracts before it compares, so 0 would overflow.
    probe.set_max_depth(depth_max.max(1));
    <IgnoredAny as serde::Deserialize>::deserialize(&mut probe).map_err(|error| error.to_string())?;
    T::deserialize(&mut rmp_serde::Deserializer::new(bytes).with_human_readable()).map_err(|error| error.to_string())
}

/// Turns an error of postcard into one that names the likely cause.
fn explain(error: postcard::Error) -> Undecodable {
    match error {
        postcard::Error::WontImplement => Undecodable::Type,
        // The type's own code refused the value.
        postcard::Error::SerdeDeCustom => Undecodable::Bytes(error.to_string()),
        // A reader cannot tell a field that was skipped from one that the sender does not have.
        other => Undecodable::Bytes(format!(
            "{other} (postcard fails like this if `skip_serializing_if` left a field out, or if a field was added or \
             removed; `Encoding::MessagePack` allows both)"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    enum Tree {
        Leaf,
        In(Box<Self>),
    }

    #[test]
    fn deeply_nested_enums_are_refused_without_using_up_the_stack() {
        let nested = |depth: usize| [b"\x81\xa2In".repeat(depth), b"\xa4Leaf".to_vec()].concat();
        assert_eq!(Encoding::MessagePack.decode(&nested(1)).ok(), Some(Tree::In(Box::new(Tree::Leaf))));
        let refused = Encoding::MessagePack.decode::<Tree>(&nested(200_000));
        assert!(matches!(refused, Err(Undecodable::Bytes(why)) if why.contains("depth")));
    }
}
