//! Messages of prost inside typed messages (feature `protobuf`).
//!
//! Typed messages are encoded with serde, which prost's types do not implement. [`Protobuf`] bridges that: to serde it
//! is one string of bytes, whose content is the protobuf encoding. So it works with every `Encoding`. These bytes go to
//! other nodes, and must not change.

use std::fmt;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Carries a message of [prost](https://docs.rs/prost) as protobuf, wherever a serde type is expected. Its fields then
/// evolve by protobuf's rules. With the default encoding, the bytes are the message's length as a varint, then the
/// message.
///
/// ```
/// use cluster_pool::{Channel, Protobuf, TypedRequest};
/// use serde::{Deserialize, Serialize};
///
/// // Usually generated from a .proto file.
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct User {
///     #[prost(string, tag = "1")]
///     name: String,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct Rename(Protobuf<User>);
///
/// impl TypedRequest for Rename {
///     const CHANNEL: Channel = Channel(1);
///     type Reply = Protobuf<User>;
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Protobuf<M>(pub M);

impl<M: fmt::Debug> fmt::Debug for Protobuf<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: prost::Message> Serialize for Protobuf<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.encode_to_vec())
    }
}

impl<'de, M: prost::Message + Default> Deserialize<'de> for Protobuf<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        M::decode(Bytes::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}
