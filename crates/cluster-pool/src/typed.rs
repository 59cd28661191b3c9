//! Typed messages and requests: serde values, encoded with postcard, on the channel that their type names.
//!
//! postcard writes no names and only the lengths that it needs, so both sides must use the same type for a channel.
//! When a type changes, give it a new channel, or make it an enum and add variants at the end. A receiver that does not
//! know a variant rejects the message, and the sender is told.
//!
//! The body of a [`TypedMessage`] or [`TypedRequest`] begins with two bytes derived from the type's name. Two programs
//! that use a channel for different types find out at the first message, instead of reading nonsense.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::{Blame, Blamed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::messaging::{Channel, Message, Received, Request};
use crate::peer::Reply;
use crate::router::{
    ChannelTaken, HandlerError, MessageHandler, RequestHandler, Router, RouterBuilder, message_fn, request_fn,
};

#[doc(hidden)]
pub use self::{TypedMessage as Typed, TypedRequest as Ask};

/// A message with its own type.
pub trait TypedMessage: Serialize + DeserializeOwned + Send + 'static {
    /// The channel it is sent to. No other type of message may use it.
    const CHANNEL: Channel;

    /// The name that both sides use: that of the type, without modules and parameters. If you rename the type, return
    /// the old name here.
    #[must_use]
    fn name() -> &'static str {
        bare_name_of::<Self>()
    }
}

/// A request with its own type, and the type of its reply.
pub trait TypedRequest: Serialize + DeserializeOwned + Send + 'static {
    /// The channel it is sent to. No other type of request may use it.
    const CHANNEL: Channel;
    /// The type of the reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The name that both sides use; see [`TypedMessage::name`].
    #[must_use]
    fn name() -> &'static str {
        bare_name_of::<Self>()
    }
}

/// A value that cannot be encoded, or bytes that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypedError {
    /// The value cannot be serialized: for example, a sequence whose length is not known in advance.
    #[error("a {type_name} cannot be serialized: {reason}")]
    Encode {
        /// The value's type.
        type_name: &'static str,
        /// The error from postcard.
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
        /// The error from postcard.
        reason: String,
    },
}

impl Blamed for TypedError {
    fn blame(&self) -> Blame {
        match self {
            Self::Encode { .. } => Blame::CallerMisused,
            Self::OtherType { .. } | Self::Decode { .. } => Blame::PeerIncompatible,
        }
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, TypedError> {
    let encoded = postcard::to_stdvec(value);
    let failed = |e: postcard::Error| TypedError::Encode { type_name: name_of::<T>(), reason: e.to_string() };
    encoded.map(Bytes::from).map_err(failed)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TypedError> {
    let failed = |reason: String| TypedError::Decode { type_name: name_of::<T>(), len: bytes.len(), reason };
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|e| failed(e.to_string()))?;
    if rest.is_empty() { Ok(value) } else { Err(failed(format!("{} bytes are left over", rest.len()))) }
}

/// The two bytes for a name: FNV-1a, folded (<http://www.isthe.com/chongo/tech/comp/fnv/>).
fn mark(name: &str) -> [u8; 2] {
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    ((hash >> 16 ^ hash) as u16).to_le_bytes()
}

pub(crate) fn encode_named<T: Serialize>(name: &str, value: &T) -> Result<Bytes, TypedError> {
    let encoded = postcard::to_extend(value, mark(name).to_vec());
    let failed = |e: postcard::Error| TypedError::Encode { type_name: name_of::<T>(), reason: e.to_string() };
    encoded.map(Bytes::from).map_err(failed)
}

pub(crate) fn decode_named<T: DeserializeOwned>(name: &'static str, bytes: &[u8]) -> Result<T, TypedError> {
    match bytes.strip_prefix(&mark(name)) {
        Some(value) => decode(value),
        None => Err(TypedError::OtherType { name, len: bytes.len() }),
    }
}

/// The last part of a type's path.
fn name_of<T>() -> &'static str {
    let path = std::any::type_name::<T>();
    if path.contains('<') { path } else { path.rsplit("::").next().unwrap_or(path) }
}

/// The type's name where it is defined. Parameters are left out, because compilers write them differently and programs
/// from two compilers must understand each other.
pub(crate) fn bare_name_of<T: ?Sized>() -> &'static str {
    let path = std::any::type_name::<T>();
    let path = if path.ends_with('>') { path.split('<').next().unwrap_or(path) } else { path };
    path.rsplit("::").next().unwrap_or(path)
}

impl Message {
    /// A message with a value of any serde type, including types of other crates, for the [handler](typed_message_fn)
    /// of a channel.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(value)?))
    }

    /// A typed message with normal priority.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<M: TypedMessage>(message: &M) -> Result<Self, TypedError> {
        Ok(Self::new(M::CHANNEL, encode_named(M::name(), message)?))
    }
}

impl Received {
    /// Decodes a message that was made with [`Message::of`].
    ///
    /// # Errors
    /// The body cannot be decoded. The caller must check that it came on the type's channel.
    pub fn read<M: TypedMessage>(&self) -> Result<M, TypedError> {
        decode_named(M::name(), &self.body)
    }
}

impl Request {
    /// A request with a value of any serde type, including types of other crates, for the [handler](typed_request_fn)
    /// of a channel. Read the reply with [`Reply::decode`].
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T, timeout: Duration) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(value)?, timeout))
    }
}

/// The body of a typed request.
///
/// # Errors
/// The request cannot be encoded.
pub fn request_body<R: TypedRequest>(request: &R) -> Result<Bytes, TypedError> {
    encode_named(R::name(), request)
}

impl Reply {
    /// Decodes the reply as any serde type.
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, TypedError> {
        decode(&self.body)
    }

    /// Decodes the reply to a typed request.
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn read<R: TypedRequest>(&self) -> Result<R::Reply, TypedError> {
        decode(&self.body)
    }
}

/// Makes a function the handler of messages with any serde type, as made by [`Message::encode`], for
/// [`Router::on_message`]. Messages that cannot be decoded are rejected, and their senders are told.
pub fn typed_message_fn<M, F, D>(handle: F) -> Arc<dyn MessageHandler>
where
    M: DeserializeOwned + Send + 'static,
    F: Fn(Context, M) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    message_handler(decode, handle)
}

fn message_handler<M, F, D>(read: fn(&[u8]) -> Result<M, TypedError>, handle: F) -> Arc<dyn MessageHandler>
where
    M: DeserializeOwned + Send + 'static,
    F: Fn(Context, M) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    message_fn(move |from, received: Received| {
        let handled = read(&received.body).map(|message| handle(from, message));
        async move {
            match handled {
                Ok(handling) => handling.await,
                Err(unreadable) => Err(HandlerError::mismatch(unreadable.to_string())),
            }
        }
    })
}

/// The same for requests, as made by [`Request::encode`], with replies of any serde type: for [`Router::on_request`].
pub fn typed_request_fn<R, P, F, D>(handle: F) -> Arc<dyn RequestHandler>
where
    R: DeserializeOwned + Send + 'static,
    P: Serialize + Send + 'static,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<P, HandlerError>> + Send + 'static,
{
    request_handler(decode, handle)
}

fn request_handler<R, P, F, D>(read: fn(&[u8]) -> Result<R, TypedError>, handle: F) -> Arc<dyn RequestHandler>
where
    R: DeserializeOwned + Send + 'static,
    P: Serialize + Send + 'static,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<P, HandlerError>> + Send + 'static,
{
    request_fn(move |from, body: Bytes| {
        let handled = read(&body).map(|request| handle(from, request));
        async move {
            let reply = match handled {
                Ok(handling) => handling.await?,
                Err(unreadable) => return Err(HandlerError::mismatch(unreadable.to_string())),
            };
            encode(&reply).map_err(|e| HandlerError::failed(e.to_string()))
        }
    })
}

impl RouterBuilder {
    /// See [`Router::on`].
    #[must_use]
    pub fn on<M, F, D>(self, handle: F) -> Self
    where
        M: TypedMessage,
        F: Fn(Context, M) -> D + Send + Sync + 'static,
        D: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.on_message(M::CHANNEL, message_handler(|body| decode_named(M::name(), body), handle))
    }

    /// See [`Router::answer`].
    #[must_use]
    pub fn answer<R, F, D>(self, handle: F) -> Self
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request(R::CHANNEL, request_handler(|body| decode_named(R::name(), body), handle))
    }

    /// See [`Router::answer_limited`].
    #[must_use]
    pub fn answer_limited<R, F, D>(self, at_once: usize, handle: F) -> Self
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request_limited(R::CHANNEL, request_handler(|body| decode_named(R::name(), body), handle), at_once)
    }
}

impl Router {
    /// Handles typed messages from now on. Messages that cannot be decoded are rejected, and their senders are told.
    ///
    /// # Errors
    /// The channel already has a handler for messages.
    pub fn on<M, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        M: TypedMessage,
        F: Fn(Context, M) -> D + Send + Sync + 'static,
        D: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.on_message(M::CHANNEL, message_handler(|body| decode_named(M::name(), body), handle))
    }

    /// Answers typed requests from now on, up to 64 at once. Requests that cannot be decoded are rejected with the
    /// reason. If answers mostly wait, for a disk or for other nodes, set [another limit](Self::answer_limited).
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn answer<R, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request(R::CHANNEL, request_handler(|body| decode_named(R::name(), body), handle))
    }

    /// Like [`answer`](Self::answer), with up to `at_once` requests at a time. More wait, and so do their requesters.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn answer_limited<R, F, D>(&self, at_once: usize, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request_limited(R::CHANNEL, request_handler(|body| decode_named(R::name(), body), handle), at_once)
    }
}

#[cfg(test)]
mod tests;
