//! The flattened field with which a struct carries its unknown fields itself, like protobuf's unknown field set.
//!
//! Whatever MessagePack can hold must be written back as it was read. A carried field therefore survives a round trip,
//! and looks known to the rest of this crate, except within `without_carried`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shape::EXTENSION;

/// Holds the fields that a later release has added to a struct, and writes them back. They go wherever the struct is
/// moved or cloned, also into a message, and a struct that is built anew has none.
///
/// ```
/// use cluster_durable::UnknownFields;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Post {
///     text: String,
///     #[serde(flatten)]
///     unknown: UnknownFields,
/// }
///
/// let mut post: Post = serde_json::from_str(r#"{"text":"yes","reply_to":7}"#)?;
/// post.text.push('!');
/// assert_eq!(serde_json::to_string(&post)?, r#"{"text":"yes!","reply_to":7}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// A stored message runs if all its unknown fields are carried. A newer program's request that uses one still waits for
/// an owner that knows it. Comparisons and hashes include the carried fields.
///
/// # Limits
///
/// - Each nested struct and each variant needs a field of its own.
/// - Declare it after any other flattened struct. Never put it beside a flattened map, a flattened enum with `tag` or
///   `untagged`, or a flattened struct that itself flattens a field. Serde would hand it their fields too, which would
///   then be written twice.
/// - Serde's `flatten` works neither with `deny_unknown_fields` nor in postcard.
/// - It carries every field that the struct does not read: one that you have removed, and one that a client has made
///   up, if you decode the struct from a client's JSON. Assign the default to discard them.
///
/// It carries no unknown variant. The carried fields also appear in any JSON that you make from the struct.
///
/// # States without `UnknownFields`
///
/// A node runs no handler on a state that uses a field which its program does not know, unless `Entity::VERSION` has risen
/// since the state was stored. Requests and messages for that key wait for a release that knows the field, and health
/// names it. A read is still answered, unless the state also lacks a field that the reader would write, as after a rename.
/// A field that `skip_serializing_if` omits does not count as lacking.
///
/// A field that is `None`, false, zero or empty counts as unused, and stays at its *path*: the names, keys and indexes
/// that lead to its struct. It does not follow a struct that moves. So a change waits too if it leaves no such struct at
/// that path, as when it shortens a list or chooses another variant. Deleting the state does not wait.
///
/// A field with both `skip_deserializing` and `skip_serializing_if` is known, and is dropped. But serde does not name it
/// in a struct that flattens a field, or in one that is omitted itself. There it counts as unknown, so let the struct read
/// it. With `deny_unknown_fields`, a state with an unknown field cannot be decoded at all.
///
/// # Requests and messages without `UnknownFields`
///
/// A node does not run a request or a message that uses an unknown field. It waits for a newer owner, and health names
/// the field. These cases differ:
///
/// | Case | What the older node does |
/// |---|---|
/// | The field is `None`, false, zero or empty, also inside a `Some`. | It takes the field as unused, and runs the handler. |
/// | A variant is unknown. | A request gets `Failed`, and a message waits. |
/// | The sender's program writes the field but never reads it, and `skip_serializing_if` omits its default. | It runs the handler. A stored message does not have that field. |
/// | The request's sender only carries the field. | It runs the handler. |
/// | Either of the last two cases, with a request from a higher `VERSION`. | The request waits. |
///
/// A message that waits uses up no attempts, and its sender's later messages wait for it. It backs off, and health and
/// `--failing` count its waits as failures. `cluster durable retry --ignore-unknown-fields` runs it without the
/// unknown fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(transparent)]
pub struct UnknownFields(BTreeMap<Value, Value>);

impl UnknownFields {
    /// Whether this program knows all the fields that the struct was stored with.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

thread_local! {
    /// Serde passes no context through the user's types, and hides the serializer from a flattened field.
    static OMITS_CARRIED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` while every `UnknownFields` on this thread writes nothing, so that carried fields count as unknown.
pub(crate) fn without_carried<T>(work: impl FnOnce() -> T) -> T {
    /// The user's serde code may panic, and a flag that stayed set would strip the next state.
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            OMITS_CARRIED.set(self.0);
        }
    }

    let _restore = Restore(OMITS_CARRIED.replace(true));
    work()
}

impl Serialize for UnknownFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().filter(|_| !OMITS_CARRIED.get()))
    }
}

/// Any value of MessagePack. Floats are kept as bits, so that the user's struct can derive `Eq`, `Ord` and `Hash`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Value {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Negative(i64),
    F32(u32),
    F64(u64),
    Text(String),
    Binary(Vec<u8>),
    List(Vec<Self>),
    Map(Vec<(Self, Self)>),
    Extension(i8, Vec<u8>),
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_unit(),
            Self::Bool(flag) => serializer.serialize_bool(*flag),
            Self::Unsigned(number) => serializer.serialize_u64(*number),
            Self::Negative(number) => serializer.serialize_i64(*number),
            Self::F32(bits) => serializer.serialize_f32(f32::from_bits(*bits)),
            Self::F64(bits) => serializer.serialize_f64(f64::from_bits(*bits)),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Binary(bytes) => serializer.serialize_bytes(bytes),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(entries) => serializer.collect_map(entries.iter().map(|(key, value)| (key, value))),
            Self::Extension(kind, bytes) => {
                serializer.serialize_newtype_struct(EXTENSION, &(kind, Bytes::copy_from_slice(bytes)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

macro_rules! visit_scalars {
    ($($method:ident($($name:ident: $scalar:ty)?) => $value:expr,)*) => {$(
        fn $method<E>(self $(, $name: $scalar)?) -> Result<Value, E> {
            Ok($value)
        }
    )*};
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value of MessagePack")
    }

    visit_scalars! {
        visit_unit() => Value::Nil,
        visit_none() => Value::Nil,
        visit_bool(flag: bool) => Value::Bool(flag),
        visit_u64(number: u64) => Value::Unsigned(number),
        visit_i64(number: i64) => u64::try_from(number).map_or(Value::Negative(number), Value::Unsigned),
        visit_f32(number: f32) => Value::F32(number.to_bits()),
        visit_f64(number: f64) => Value::F64(number.to_bits()),
        visit_str(text: &str) => Value::Text(text.into()),
        visit_bytes(bytes: &[u8]) => Value::Binary(bytes.into()),
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect::<Result<_, _>>().map(Value::Map)
    }

    /// `rmp_serde` presents an extension as a newtype.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        <(i8, Bytes)>::deserialize(deserializer).map(|(kind, bytes)| Value::Extension(kind, bytes.into()))
    }
}
