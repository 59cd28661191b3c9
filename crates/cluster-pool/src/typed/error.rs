//! Why a typed value cannot be sent or read.
//!
//! The functions in `typed` make these errors. A handler sends the text of a decoding error to the requester, so each
//! text names the type and the likely cause. `blame` tells a mistake in this program from two programs that disagree.
//!
//! A `name` is the one from which the mark is derived, and a `type_name` is that of the Rust type. `len` includes the
//! mark in `OtherType`, and not in `Decode`.

use cluster_types::{Blame, Blamed};

use crate::message::encoding::Encoding;

/// A value that cannot be encoded, or bytes that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypedError {
    /// The value cannot be serialized: for example, a sequence whose length is not known in advance.
    #[error("a {type_name} cannot be serialized: {reason}")]
    Encode {
        /// The value's type.
        type_name: &'static str,
        /// The error from the encoding.
        reason: String,
    },
    /// The other side uses another type for this channel.
    #[error(
        "{len} bytes are not a {name}: the sender uses a different type on this channel, or a different name for it"
    )]
    OtherType {
        /// The name of the expected type.
        name: &'static str,
        /// The number of bytes received.
        len: usize,
    },
    /// The two sides have different versions of the type.
    #[error("{len} bytes are not a valid {type_name}: {reason}; do both sides have the same version of it?")]
    Decode {
        /// The expected type.
        type_name: &'static str,
        /// The number of bytes received.
        len: usize,
        /// The error from the encoding.
        reason: String,
    },
    /// The two sides have different versions of the type, and postcard would have read the bytes as another value.
    #[error(
        "a {type_name} was sent with other fields or variants than this side has, or with them in another order: add \
         variants only at the end, and keep a former name with `#[serde(rename)]`"
    )]
    OtherShape {
        /// The expected type.
        type_name: &'static str,
    },
    /// The value is nested more deeply than its encoding or the [stack budget](Encoding::set_stack_budget) allows.
    #[error("a {type_name} cannot be decoded: {reason}")]
    TooDeep {
        /// The expected type.
        type_name: &'static str,
        /// The limit.
        reason: String,
    },
    /// postcard cannot decode this type, whatever the bytes are.
    #[error(
        "a {type_name} cannot be decoded from postcard, because it contains `serde_json::Value` or uses serde's `tag`, \
         `untagged` or `flatten`: use `Encoding::MessagePack` on both sides"
    )]
    NeedsSelfDescribing {
        /// The type.
        type_name: &'static str,
    },
    /// The other side uses the same type with another encoding.
    #[error(
        "a {name} is expected in {encoding:?}, but the sender uses another encoding: both need the same `ENCODING`"
    )]
    OtherEncoding {
        /// The name of the type.
        name: &'static str,
        /// The encoding on this side.
        encoding: Encoding,
    },
    /// A typed message or request has reached a handler of plain values.
    #[error(
        "a {name} was sent with its name in {encoding:?}, but `typed_request_fn` and `typed_message_fn` read plain \
         postcard: serve it with `Router::answer` or `Router::on`"
    )]
    NeedsTypedHandler {
        /// The name of the type.
        name: &'static str,
        /// The sender's encoding.
        encoding: Encoding,
    },
}

impl Blamed for TypedError {
    fn blame(&self) -> Blame {
        match self {
            Self::Encode { .. } | Self::NeedsSelfDescribing { .. } | Self::NeedsTypedHandler { .. } => {
                Blame::CallerMisused
            }
            Self::OtherType { .. }
            | Self::OtherEncoding { .. }
            | Self::Decode { .. }
            | Self::OtherShape { .. }
            | Self::TooDeep { .. } => Blame::PeerIncompatible,
        }
    }
}
