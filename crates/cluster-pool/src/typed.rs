//! Typed messages and requests: serde values, on the channel and in the [`Encoding`] that their type names.
//!
//! The default, postcard, writes no names, so both sides must have exactly the same type. MessagePack lets a type gain
//! and lose optional fields between versions.
//!
//! The body of a [`TypedMessage`] or [`TypedRequest`] begins with two bytes derived from the type's name. Two programs
//! that use a channel for different types find out at the first message, instead of reading nonsense.
//!
//! A body that cannot be decoded is refused as a mismatch, before the application's function is called. Its sender then
//! learns that nothing was done. A reply that cannot be encoded is a failure instead, because the function has run.

// The two bytes are the type's *mark*. A reply has none, and nor has a *plain* value, which `Message::encode` and
// `Request::encode` make. Marks and encodings are part of the wire format, so they must not change.
#![deny(clippy::cast_possible_truncation)]

mod error;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::handler::context::Context;
use crate::handler::traits::{HandlerError, MessageHandler, RequestHandler, message_fn, request_fn};
use crate::message::encoding::{Encoding, Undecodable};
use crate::message::{Channel, Message, OrderKey, Received, Request};
use crate::peer::Reply;
use crate::router::{ChannelTaken, Router, RouterBuilder};

pub use error::TypedError;

/// A message with its own type.
pub trait TypedMessage: Serialize + DeserializeOwned + Send + 'static {
    /// The channel it is sent to. No other type of message may use it.
    const CHANNEL: Channel;
    /// How it is encoded. Choose [`Encoding::MessagePack`] if the type may ever change.
    const ENCODING: Encoding = Encoding::Postcard;

    /// The key by which this message is [ordered](OrderKey), such as that of the actor it is for. Default: none.
    fn order_key(&self) -> Option<OrderKey> {
        None
    }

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
    /// How it and its reply are encoded. Choose [`Encoding::MessagePack`] if either type may ever change.
    const ENCODING: Encoding = Encoding::Postcard;
    /// The type of the reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The key by which a member [orders](Request::with_order_key) this request. Clients ignore it. Default: none.
    fn order_key(&self) -> Option<OrderKey> {
        None
    }

    /// The name that both sides use; see [`TypedMessage::name`].
    #[must_use]
    fn name() -> &'static str {
        bare_name_of::<Self>()
    }
}

fn encode<T: Serialize>(encoding: Encoding, value: &T) -> Result<Bytes, TypedError> {
    encode_after(Vec::new(), encoding, value)
}

/// Appends the encoded value to `start`.
fn encode_after<T: Serialize>(start: Vec<u8>, encoding: Encoding, value: &T) -> Result<Bytes, TypedError> {
    let failed = |reason| TypedError::Encode { type_name: name_of::<T>(), reason };
    encoding.encode(value, start).map(Bytes::from).map_err(failed)
}

fn decode<T: DeserializeOwned>(encoding: Encoding, bytes: &[u8]) -> Result<T, TypedError> {
    encoding.decode(bytes).map_err(|error| match error {
        Undecodable::Type => TypedError::NeedsSelfDescribing { type_name: name_of::<T>() },
        Undecodable::TooDeep(reason) => TypedError::TooDeep { type_name: name_of::<T>(), reason },
        Undecodable::Bytes(reason) => TypedError::Decode { type_name: name_of::<T>(), len: bytes.len(), reason },
    })
}

/// Decodes a plain value. If that fails, the error tells whether the body begins with the type's mark.
fn decode_plain<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TypedError> {
    decode(Encoding::Postcard, bytes).map_err(|error| {
        let name = bare_name_of::<T>();
        let is_marked = |encoding: &Encoding| bytes.starts_with(&mark_in(name, *encoding));
        let sent_in = [Encoding::Postcard, Encoding::MessagePack].into_iter().find(is_marked);
        sent_in.map_or(error, |encoding| TypedError::NeedsTypedHandler { name, encoding })
    })
}

/// The two bytes for a name: FNV-1a, folded (<http://www.isthe.com/chongo/tech/comp/fnv/>).
fn mark(name: &str) -> [u8; 2] {
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let [low, high, ..] = (hash >> 16 ^ hash).to_le_bytes();
    [low, high]
}

/// The two bytes that a body begins with: inverted for MessagePack, so that neither encoding is read as the other. A
/// third encoding would need a mark of its own here, and a place in `decode_named` and `decode_plain`.
fn mark_in(name: &str, encoding: Encoding) -> [u8; 2] {
    mark(name).map(|byte| if encoding == Encoding::Postcard { byte } else { !byte })
}

/// Encodes a value behind the mark of `name`.
pub(crate) fn encode_named<T: Serialize>(name: &str, encoding: Encoding, value: &T) -> Result<Bytes, TypedError> {
    encode_after(mark_in(name, encoding).to_vec(), encoding, value)
}

/// Checks the mark of `name`, and decodes what follows it.
pub(crate) fn decode_named<T: DeserializeOwned>(
    name: &'static str,
    encoding: Encoding,
    bytes: &[u8],
) -> Result<T, TypedError> {
    let mark = mark_in(name, encoding);
    match bytes.strip_prefix(&mark) {
        Some(value) => decode(encoding, value),
        None if bytes.starts_with(&mark.map(|byte| !byte)) => Err(TypedError::OtherEncoding { name, encoding }),
        None => Err(TypedError::OtherType { name, len: bytes.len() }),
    }
}

/// A type's name for error messages: the last part of its path, or all of it if the type has parameters.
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
    /// A message with a value in [postcard](Encoding::Postcard), which may be of a type of another crate, for the
    /// [handler](typed_message_fn) of a channel.
    ///
    /// This ignores the encoding and the order key of a [`TypedMessage`]. For such a type, use `Message::of`.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(Encoding::Postcard, value)?))
    }

    /// A typed message with normal priority.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<M: TypedMessage>(message: &M) -> Result<Self, TypedError> {
        let body = encode_named(M::name(), M::ENCODING, message)?;
        Ok(Self { order_key: message.order_key(), ..Self::new(M::CHANNEL, body) })
    }

    /// Decodes a message that was made with [`Message::of`], for a mock that is given one.
    ///
    /// # Errors
    /// The body is not of this type.
    pub fn read<M: TypedMessage>(&self) -> Result<M, TypedError> {
        decode_named(M::name(), M::ENCODING, &self.body)
    }
}

impl Received {
    /// Decodes a message that was made with [`Message::of`].
    ///
    /// # Errors
    /// The body cannot be decoded. The caller must check that it came on the type's channel.
    pub fn read<M: TypedMessage>(&self) -> Result<M, TypedError> {
        decode_named(M::name(), M::ENCODING, &self.body)
    }
}

impl Request {
    /// A typed request, with its order key. Read the reply with [`Reply::read`].
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<R: TypedRequest>(request: &R, timeout: Duration) -> Result<Self, TypedError> {
        Ok(Self { order_key: request.order_key(), ..Self::new(R::CHANNEL, request_body(request)?, timeout) })
    }

    /// Decodes a request that was made with [`Request::of`], for a mock that is given one.
    ///
    /// # Errors
    /// The body is not of this type.
    pub fn read<R: TypedRequest>(&self) -> Result<R, TypedError> {
        decode_named(R::name(), R::ENCODING, &self.body)
    }

    /// A request with a value in [postcard](Encoding::Postcard), which may be of a type of another crate, for the
    /// [handler](typed_request_fn) of a channel. Read the reply with [`Reply::decode`].
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T, timeout: Duration) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(Encoding::Postcard, value)?, timeout))
    }
}

/// The body of a typed request.
///
/// # Errors
/// The request cannot be encoded.
pub fn request_body<R: TypedRequest>(request: &R) -> Result<Bytes, TypedError> {
    encode_named(R::name(), R::ENCODING, request)
}

impl Reply {
    /// The reply to a typed request, which [`read`](Self::read) decodes, for a mock to return.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<R: TypedRequest>(life: cluster_types::Life, reply: &R::Reply) -> Result<Self, TypedError> {
        Ok(Self { life, body: encode(R::ENCODING, reply)? })
    }

    /// Decodes the reply from [postcard](Encoding::Postcard).
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, TypedError> {
        decode(Encoding::Postcard, &self.body)
    }

    /// Decodes the reply to a typed request.
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn read<R: TypedRequest>(&self) -> Result<R::Reply, TypedError> {
        decode(R::ENCODING, &self.body)
    }
}

/// Makes a function the handler of messages in postcard, as made by [`Message::encode`], for
/// [`Router::on_message`]. Messages that cannot be decoded are rejected, and their senders are told.
/// Serve a [`TypedMessage`] with [`Router::on`] instead.
pub fn typed_message_fn<M, F, D>(handle: F) -> Arc<dyn MessageHandler>
where
    M: DeserializeOwned + Send + 'static,
    F: Fn(Context, M) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    message_handler(decode_plain, handle)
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

/// The same for requests, as made by [`Request::encode`], with replies in postcard: for [`Router::on_request`].
/// Serve a [`TypedRequest`] with [`Router::answer`] instead.
pub fn typed_request_fn<R, P, F, D>(handle: F) -> Arc<dyn RequestHandler>
where
    R: DeserializeOwned + Send + 'static,
    P: Serialize + Send + 'static,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<P, HandlerError>> + Send + 'static,
{
    request_handler(Encoding::Postcard, decode_plain, handle)
}

fn request_handler<R, P, F, D>(
    encoding: Encoding,
    read: fn(&[u8]) -> Result<R, TypedError>,
    handle: F,
) -> Arc<dyn RequestHandler>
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
            encode(encoding, &reply).map_err(|e| HandlerError::failed(e.to_string()))
        }
    })
}

/// The untyped handler for a typed request.
fn answerer<R, F, D>(handle: F) -> Arc<dyn RequestHandler>
where
    R: TypedRequest,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
{
    request_handler(R::ENCODING, |body| decode_named(R::name(), R::ENCODING, body), handle)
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
        self.on_message(M::CHANNEL, message_handler(|body| decode_named(M::name(), M::ENCODING, body), handle))
    }

    /// See [`Router::answer`].
    #[must_use]
    pub fn answer<R, F, D>(self, handle: F) -> Self
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request(R::CHANNEL, answerer(handle))
    }

    /// See [`Router::answer_limited`].
    #[must_use]
    pub fn answer_limited<R, F, D>(self, at_once: usize, handle: F) -> Self
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request_limited(R::CHANNEL, answerer(handle), at_once)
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
        self.on_message(M::CHANNEL, message_handler(|body| decode_named(M::name(), M::ENCODING, body), handle))
    }

    /// Answers typed requests from now on. Requests that cannot be decoded are rejected with the reason. If the
    /// handlers share something scarce, such as connections to a database, set [a limit](Self::answer_limited).
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn answer<R, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request(R::CHANNEL, answerer(handle))
    }

    /// Like [`answer`](Self::answer), on another channel than that of the request's type.
    #[doc(hidden)]
    pub fn answer_on_channel<R, F, D>(&self, channel: Channel, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request(channel, answerer(handle))
    }

    /// Like [`answer`](Self::answer), with up to `at_once` requests at a time. More wait, and so do their requesters.
    ///
    /// Prefer this to a queue inside your handler, such as a semaphore. The node cannot shed load from such a queue.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn answer_limited<R, F, D>(&self, at_once: usize, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        self.on_request_limited(R::CHANNEL, answerer(handle), at_once)
    }
}

#[cfg(test)]
mod evolution_tests;
#[cfg(test)]
mod tests;
