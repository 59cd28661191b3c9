//! How typed values become bytes, and why that fails.
//!
//! Typed messages, requests and streaming calls name an [`Encoding`] in their trait. Bytes that do not fit the type give an
//! error. So does a value of another shape, and one that is nested too deeply, in either direction.

// Nodes of different versions read the bytes. So those of an existing encoding never change, and another format for
// serde becomes a new variant. That also needs a mark of its own in `typed.rs`, whose `mark_in` tells only MessagePack
// from postcard. `Protobuf` is no variant, but a wrapper that serde sees as bytes.

mod checksum;
mod guard;
#[cfg(feature = "protobuf")]
mod protobuf;
mod stack;

use std::convert::Infallible;
use std::marker::PhantomData;

use postcard::{DecodeError, DeserializerError, SerializerError};
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed, IgnoredAny};

pub use checksum::Checksum;
use checksum::{Sum, reading, writing};
use guard::{Guard, Guarded, Nil};
#[cfg(feature = "protobuf")]
pub use protobuf::Protobuf;
use stack::{Floor, Stop};

/// How deeply MessagePack may nest, as for JSON in `serde_json`: deeper input could exhaust the stack.
const DEPTH_MAX: usize = 128;

/// The stack that is provided for each level of MessagePack, where the floor cannot be checked. A struct with a hundred
/// optional texts takes about 100 KB in an unoptimised build.
const LEVEL_STACK: usize = 128 << 10;

/// The encoding of a [typed message](crate::TypedMessage), a [request](crate::TypedRequest) and its reply, or the items
/// of a [call](crate::StreamingCall). Both sides must use the same one.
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
    /// A checksum of the value's shape travels with it. So the receiver refuses a value in which a field or variant has
    /// another position, name or kind than in its own type. To rename one, keep its old name with `#[serde(rename)]`.
    /// The checksum cannot tell the fields of a tuple apart if they are of one kind, nor one newtype from another.
    ///
    /// A recursive type may nest as deeply as the [stack budget](Self::set_stack_budget) allows.
    #[default]
    Postcard,
    /// [MessagePack](https://docs.rs/rmp-serde) with the names of fields and variants. Unknown fields are ignored,
    /// unless the type has `#[serde(deny_unknown_fields)]`, and missing ones that are optional or have a `default` are
    /// filled in. All of serde's attributes work.
    ///
    /// `Some(None)`, `Some(())` and `Some(Value::Null)` cannot be encoded, because they look like `None`: use an enum
    /// to tell "clear" from "leave". A `Vec<u8>` is written as a list of numbers: use `Bytes`. A value must have fewer
    /// than 128 levels, and fit the [stack budget](Self::set_stack_budget).
    MessagePack,
    /// postcard without the checksum, so another version of the type can be decoded to wrong values. It is for a type
    /// that the checksum refuses although it has not changed: one that has both a `#[serde(alias)]` and a conversion
    /// that changes the value's shape as it is read, for example by dropping duplicates. The other side may use
    /// `Postcard`.
    UncheckedPostcard,
}

/// Why a value cannot be decoded.
pub(crate) enum Undecodable {
    /// The type needs an encoding that describes itself. No bytes would do.
    Type,
    /// These bytes do not fit the type.
    Bytes(String),
    /// They were written from other fields or variants.
    OtherShape,
    /// They are nested beyond this limit.
    TooDeep(String),
}

impl Encoding {
    /// Sets how much stack encoding or decoding one value may take, for the whole process. A value that needs more is
    /// refused with an error, as is one that does not fit its thread's stack. The default is 1,792 KiB, which suits
    /// threads with tokio's 2 MiB.
    ///
    /// With postcard, that allows from several hundred to over ten thousand levels, depending on the type and on the
    /// build. A higher budget helps only threads with larger stacks, which the environment variable `RUST_MIN_STACK`
    /// gives, for example. MessagePack's limit of 128 levels stays.
    pub fn set_stack_budget(bytes: usize) {
        stack::set_budget(bytes);
    }

    /// The [stack budget](Self::set_stack_budget), in bytes.
    #[must_use]
    pub fn stack_budget() -> usize {
        stack::budget()
    }

    /// Appends a value to `bytes`, and returns them with its checksum if the encoding has one.
    pub(crate) fn encode<T: Serialize>(self, value: &T, bytes: Vec<u8>) -> Result<(Vec<u8>, Option<Checksum>), String> {
        let written = match self {
            Self::Postcard => {
                write_checked_postcard(value, bytes, stack::budget()).map(|(bytes, sum)| (bytes, Some(sum)))
            }
            Self::UncheckedPostcard => write_postcard(value, bytes, stack::budget()).map(|bytes| (bytes, None)),
            Self::MessagePack => return write_message_pack_strictly(value, bytes).map(|bytes| (bytes, None)),
        };
        written.map_err(|error| error.to_string())
    }

    /// Decodes all of `bytes`, whatever their shape.
    pub(crate) fn decode<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, Undecodable> {
        let value = match self {
            Self::Postcard | Self::UncheckedPostcard => take_postcard(&mut bytes, stack::budget()).map_err(explain)?,
            Self::MessagePack => read_message_pack(&mut bytes, DEPTH_MAX)?,
        };
        if bytes.is_empty() {
            Ok(value)
        } else {
            Err(Undecodable::Bytes(format!("{} bytes are left over", bytes.len())))
        }
    }

    /// Decodes all of `bytes`, which must have the shape of `checksum`. A sender of 0.9.0 gives none.
    pub(crate) fn decode_checked<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        checksum: Option<Checksum>,
    ) -> Result<T, Undecodable> {
        let (Self::Postcard, Some(checksum)) = (self, checksum) else { return self.decode(bytes) };
        let mut unread = bytes;
        let hashed = take_checked_postcard(&mut unread, stack::budget()).ok().filter(|_| unread.is_empty());
        let checksum_of = |value: T| match write_checked_postcard(&value, Vec::new(), stack::budget()) {
            Ok((_, checksum)) => Ok(checksum),
            Err(error @ PostcardError::TooDeep(_)) => Err(explain(error)),
            Err(_) => Err(Undecodable::OtherShape),
        };
        checksum.verify(hashed, || self.decode(bytes), checksum_of)?.ok_or(Undecodable::OtherShape)
    }
}

/// Why postcard has failed. `cluster-raft` uses it with the functions below.
#[derive(Debug, thiserror::Error)]
pub enum PostcardError {
    /// It needs more than so many bytes of stack.
    #[error("{}", stack::too_deep(*.0))]
    TooDeep(usize),
    /// A map or a sequence does not know its length in advance.
    #[error(
        "postcard must know the length of each map and sequence in advance, which `#[serde(flatten)]` prevents: use \
         `Encoding::MessagePack`"
    )]
    LengthUnknown,
    /// The type needs a self-describing encoding.
    #[error("the type needs field names or kinds of values, which postcard does not write")]
    NotSelfDescribing,
    /// The type's own code has refused the value.
    #[error("the type does not accept the value: {0}")]
    Refused(String),
    /// The bytes end within the value.
    #[error("the data ends too early")]
    Truncated,
    /// The bytes are no value of the type.
    #[error("a field has an invalid value")]
    Invalid,
}

/// Appends a value in postcard, with at most `budget` bytes of stack.
pub fn write_postcard(value: &impl Serialize, bytes: Vec<u8>, budget: usize) -> Result<Vec<u8>, PostcardError> {
    write_wrapped(&Guarded(value, Guard { floor: Floor::NONE, nil: Nil::Anywhere }), bytes, budget)
}

/// Like [`write_postcard`], but refuses what MessagePack would change.
pub fn write_postcard_strictly(
    value: &impl Serialize,
    bytes: Vec<u8>,
    budget: usize,
) -> Result<Vec<u8>, PostcardError> {
    write_wrapped(&Guarded(value, Guard { floor: Floor::NONE, nil: Nil::Unambiguous }), bytes, budget)
}

/// Like [`write_postcard`], and also returns the value's checksum.
pub fn write_checked_postcard(
    value: &impl Serialize,
    bytes: Vec<u8>,
    budget: usize,
) -> Result<(Vec<u8>, Checksum), PostcardError> {
    let sum = Sum::default();
    Ok((write_wrapped(&writing::Hashed(value, sum.root()), bytes, budget)?, sum.checksum()))
}

/// Only the output can tell postcard why it stops, so that checks the floor, and not the value's wrapper.
fn write_wrapped(value: &impl Serialize, bytes: Vec<u8>, budget: usize) -> Result<Vec<u8>, PostcardError> {
    let allowance = stack::allowance(budget);
    let output = stack::Output(bytes, Floor::below_here(allowance));
    postcard::serialize_with_flavor(value, output).map_err(|error| match error {
        SerializerError::PushError(Stop::TooDeep) => PostcardError::TooDeep(allowance),
        SerializerError::SeqLengthUnknown => PostcardError::LengthUnknown,
        SerializerError::Custom(own) => PostcardError::Refused(own.message().unwrap_or_default().to_owned()),
        _ => PostcardError::Invalid,
    })
}

/// Takes a value in postcard from the front, with at most `budget` bytes of stack.
pub fn take_postcard<T: DeserializeOwned>(bytes: &mut &[u8], budget: usize) -> Result<T, PostcardError> {
    take_seeded(PhantomData, bytes, budget)
}

/// Like [`take_postcard`], and also returns the checksum of what the type has read, for [`Checksum::verify`].
pub fn take_checked_postcard<T: DeserializeOwned>(
    bytes: &mut &[u8],
    budget: usize,
) -> Result<(T, Checksum), PostcardError> {
    let sum = Sum::default();
    Ok((take_seeded(reading::Hashed(PhantomData, sum.root()), bytes, budget)?, sum.checksum()))
}

#[inline]
fn take_seeded<'de, S: DeserializeSeed<'de>>(
    seed: S,
    bytes: &mut &'de [u8],
    budget: usize,
) -> Result<S::Value, PostcardError> {
    let allowance = stack::allowance(budget);
    let input = stack::Input(postcard::de_flavors::Slice::new(bytes), Floor::below_here(allowance));
    let mut reader = postcard::Deserializer::from_flavor(input);
    let value = seed.deserialize(&mut reader).map_err(|error| unread(error, allowance))?;
    *bytes = reader.finalize().map_err(|error| unread(error, allowance))?;
    Ok(value)
}

/// postcard's own errors print only the names of their variants.
fn unread(error: DeserializerError<Stop, Infallible>, allowance: usize) -> PostcardError {
    match error {
        DeserializerError::Decode(DecodeError::Pop(Stop::TooDeep)) => PostcardError::TooDeep(allowance),
        DeserializerError::Decode(DecodeError::Pop(Stop::End)) => PostcardError::Truncated,
        DeserializerError::UnsupportedDeserAny
        | DeserializerError::UnsupportedDeserIdent
        | DeserializerError::UnsupportedDeserIgnoredAny => PostcardError::NotSelfDescribing,
        DeserializerError::Custom(own) => PostcardError::Refused(own.message().unwrap_or_default().to_owned()),
        _ => PostcardError::Invalid,
    }
}

/// Appends a value in MessagePack. `cluster-raft` and `cluster-durable` store data with this.
pub fn write_message_pack(value: &impl Serialize, bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    // Raft must replicate whatever its log has, and durable state must store whatever it has read.
    write_guarded_message_pack(value, bytes, Nil::Anywhere)
}

/// Like [`write_message_pack`], but refuses what would be read as another value.
pub fn write_message_pack_strictly(value: &impl Serialize, bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    write_guarded_message_pack(value, bytes, Nil::Unambiguous)
}

fn write_guarded_message_pack(value: &impl Serialize, mut bytes: Vec<u8>, nil: Nil) -> Result<Vec<u8>, String> {
    // Inside `tag`, `untagged` and `flatten`, serde always reads the human-readable form of types that have two, such
    // as addresses. So that form is written everywhere.
    let mut writer = rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_human_readable();
    let allowance = stack::allowance(stack::budget());
    let value = Guarded(value, Guard { floor: Floor::below_here(allowance), nil });
    value
        .serialize(&mut writer)
        .map_err(|error| error.to_string().replace(stack::TOO_DEEP, &stack::too_deep(allowance)))?;
    Ok(bytes)
}

/// Takes a value in MessagePack from the front, unless it nests too deeply. `cluster-raft` and `cluster-durable` read
/// stored data with this.
pub fn take_message_pack<T: DeserializeOwned>(bytes: &mut &[u8], depth_max: usize) -> Result<T, String> {
    read_message_pack(bytes, depth_max).map_err(|error| match error {
        Undecodable::TooDeep(reason) | Undecodable::Bytes(reason) => reason,
        Undecodable::Type | Undecodable::OtherShape => unreachable!("only postcard fails like this"),
    })
}

/// The reader does not count the depth of enums, so this first pass sees them as the maps that they are.
fn check_depth(bytes: &[u8], depth_max: usize) -> Result<(), Undecodable> {
    let mut probe = rmp_serde::Deserializer::from_read_ref(bytes);
    // The reader subtracts before it compares, so 0 would overflow.
    probe.set_max_depth(depth_max.max(1));
    <IgnoredAny as serde::Deserialize>::deserialize(&mut probe).map(drop).map_err(|error| match error {
        rmp_serde::decode::Error::DepthLimitExceeded => Undecodable::TooDeep(format!(
            "it reaches MessagePack's limit of {depth_max} levels in depth, where each struct, list and variant with \
             data is a level: use a list instead of a chain"
        )),
        other => Undecodable::Bytes(other.to_string()),
    })
}

/// Inside `tag`, `untagged` and `flatten`, serde reads everything into a buffer first. It then makes the value without
/// reading a byte, so no floor can stop it. A value whose levels might not fit the thread's stack therefore gets one that
/// they fit.
fn read_message_pack<T: DeserializeOwned>(bytes: &mut &[u8], depth_max: usize) -> Result<T, Undecodable> {
    let allowance = stack::allowance(stack::budget());
    let levels_that_fit = allowance / LEVEL_STACK;
    match check_depth(bytes, depth_max.min(levels_that_fit)) {
        Ok(()) => read_above_floor(bytes, allowance),
        Err(Undecodable::TooDeep(_)) if levels_that_fit < depth_max => {
            check_depth(bytes, depth_max)?;
            stacker::grow(allowance + depth_max * LEVEL_STACK, || read_above_floor(bytes, allowance))
        }
        Err(error) => Err(error),
    }
}

/// The limit on levels is not enough, because a level of a wide struct takes tens of kilobytes.
fn read_above_floor<T: DeserializeOwned>(bytes: &mut &[u8], allowance: usize) -> Result<T, Undecodable> {
    let mut reader = stack::Reader { bytes, floor: Floor::below_here(allowance), has_reached_floor: false };
    let read = T::deserialize(&mut rmp_serde::Deserializer::new(&mut reader).with_human_readable());
    if reader.has_reached_floor {
        return Err(Undecodable::TooDeep(stack::too_deep(allowance)));
    }
    read.map_err(|error| Undecodable::Bytes(error.to_string()))
}

/// Turns an error of postcard into one that names the likely cause.
fn explain(error: PostcardError) -> Undecodable {
    match error {
        PostcardError::TooDeep(_) => Undecodable::TooDeep(error.to_string()),
        PostcardError::NotSelfDescribing => Undecodable::Type,
        PostcardError::Refused(_) => Undecodable::Bytes(error.to_string()),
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
    fn what_postcard_cannot_read_is_explained_in_words() {
        fn reason<T: DeserializeOwned>(bytes: &[u8]) -> String {
            match Encoding::Postcard.decode::<T>(bytes) {
                Err(Undecodable::Bytes(reason)) => reason,
                _ => panic!("{bytes:?} is not refused for its bytes"),
            }
        }
        for (reason, start) in [
            (reason::<u32>(b"\x80"), "the data ends too early ("),
            (reason::<String>(b"\x02a"), "the data ends too early ("),
            (reason::<bool>(b"\x02"), "a field has an invalid value ("),
            (reason::<String>(b"\x01\xff"), "a field has an invalid value ("),
            (reason::<u16>(b"\xff\xff\xff"), "a field has an invalid value ("),
            (reason::<Tree>(b"\x07"), "the type does not accept the value"),
        ] {
            assert!(reason.starts_with(start), "{reason}");
        }
    }

    #[test]
    fn deeply_nested_enums_are_refused_without_using_up_the_stack() {
        let nested = |depth: usize| [b"\x81\xa2In".repeat(depth), b"\xa4Leaf".to_vec()].concat();
        assert_eq!(Encoding::MessagePack.decode(&nested(1)).ok(), Some(Tree::In(Box::new(Tree::Leaf))));
        let refused = Encoding::MessagePack.decode::<Tree>(&nested(200_000));
        assert!(matches!(refused, Err(Undecodable::TooDeep(why)) if why.contains("128 levels")));
    }
}
