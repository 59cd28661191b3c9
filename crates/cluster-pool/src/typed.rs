//! Typed messages and requests: serde values, on the channel and in the [`Encoding`] that their type names.

// The two bytes are the type's *mark*. A reply has none, and nor has a *plain* value, which `Message::encode` and
// `Request::encode` make. The checksum travels beside the body. A plain value has none, because its receiver's type
// need not implement `Serialize`. Marks and encodings are part of the wire format, so they must not change.
#![deny(clippy::cast_possible_truncation)]

mod error;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::handler::context::{Context, ContextInternals};
use crate::handler::traits::{HandlerError, MessageHandler, RequestHandler, message_fn, request_fn};
use crate::message::encoding::{Encoding, Undecodable};
use crate::message::{Channel, Checksum, Message, OrderKey, Received, Request};
use crate::peer::Reply;
use crate::router::{ChannelTaken, Router, RouterBuilder};

pub use error::TypedError;

/// A message with its own type.
///
/// The default [`Encoding`], postcard, writes no names, so both sides must have the same type. A checksum of the value's shape makes
/// other names or kinds of fields and variants an error. MessagePack lets a type gain and lose optional fields between versions.
///
/// The body of a [`TypedMessage`] or [`TypedRequest`] begins with two bytes derived from the type's name. Two programs
/// that use a channel for different types find out at the first message, instead of reading nonsense.
///
/// A body that cannot be decoded is refused as a mismatch, before the application's function is called. Its sender then
/// learns that nothing was done. A reply that cannot be encoded is a failure instead, because the function has run.
pub trait TypedMessage: Serialize + DeserializeOwned + Send + 'static {
    /// The channel it is sent to. No other type of message may use it.
    const CHANNEL: Channel;
    /// How it is encoded. With [`Encoding::MessagePack`], the type can gain and lose fields.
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
    /// How it and its reply are encoded. With [`Encoding::MessagePack`], both types can gain and lose fields.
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

/// Most values fit. Growing to this size from nothing would cost more than encoding them.
const FIRST_CAPACITY: usize = 128;

/// A body, and the checksum of its value if the encoding has one.
type Encoded = (Bytes, Option<Checksum>);

/// Makes a value of those two.
pub(crate) type Decode<T> = fn(&[u8], Option<Checksum>) -> Result<T, TypedError>;

fn encode<T: Serialize>(encoding: Encoding, value: &T) -> Result<Encoded, TypedError> {
    encode_after(&[], encoding, value)
}

/// Appends the encoded value to `start`.
fn encode_after<T: Serialize>(start: &[u8], encoding: Encoding, value: &T) -> Result<Encoded, TypedError> {
    let mut bytes = Vec::with_capacity(FIRST_CAPACITY);
    bytes.extend_from_slice(start);
    encode_into(bytes, encoding, value).map(|(bytes, checksum)| (bytes.into(), checksum))
}

/// Like [`encode_after`], in the caller's buffer.
pub(crate) fn encode_into<T: Serialize>(
    bytes: Vec<u8>,
    encoding: Encoding,
    value: &T,
) -> Result<(Vec<u8>, Option<Checksum>), TypedError> {
    encoding.encode(value, bytes).map_err(|reason| TypedError::Encode { type_name: name_of::<T>(), reason })
}

fn decode<T: Serialize + DeserializeOwned>(
    encoding: Encoding,
    bytes: &[u8],
    checksum: Option<Checksum>,
) -> Result<T, TypedError> {
    encoding.decode_checked(bytes, checksum).map_err(|error| undecodable::<T>(error, bytes))
}

fn decode_unchecked<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TypedError> {
    Encoding::UncheckedPostcard.decode(bytes).map_err(|error| undecodable::<T>(error, bytes))
}

fn undecodable<T>(error: Undecodable, bytes: &[u8]) -> TypedError {
    let type_name = name_of::<T>();
    match error {
        Undecodable::Type => TypedError::NeedsSelfDescribing { type_name },
        Undecodable::OtherShape => TypedError::OtherShape { type_name },
        Undecodable::TooDeep(reason) => TypedError::TooDeep { type_name, reason },
        Undecodable::Bytes(reason) => TypedError::Decode { type_name, len: bytes.len(), reason },
    }
}

/// How a handler refuses a body. After a mismatch, a client tries other servers, which may run another version. That
/// would not help a value that is too deep.
pub(crate) fn refusal(unreadable: &TypedError) -> HandlerError {
    match unreadable {
        TypedError::TooDeep { .. } => HandlerError::TooLarge(unreadable.to_string()),
        _ => HandlerError::mismatch(unreadable.to_string()),
    }
}

/// Decodes a plain value. If that fails, the error tells whether the body begins with the type's mark.
fn decode_plain<T: DeserializeOwned>(bytes: &[u8], _checksum: Option<Checksum>) -> Result<T, TypedError> {
    decode_unchecked(bytes).map_err(|error| {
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
pub(crate) fn mark_in(name: &str, encoding: Encoding) -> [u8; 2] {
    mark(name).map(|byte| if encoding == Encoding::MessagePack { !byte } else { byte })
}

/// Encodes a value behind the mark of `name`.
pub(crate) fn encode_named<T: Serialize>(name: &str, encoding: Encoding, value: &T) -> Result<Encoded, TypedError> {
    encode_after(&mark_in(name, encoding), encoding, value)
}

/// Checks the mark of `name`, and decodes what follows it.
pub(crate) fn decode_named<T: Serialize + DeserializeOwned>(
    name: &'static str,
    encoding: Encoding,
    bytes: &[u8],
    checksum: Option<Checksum>,
) -> Result<T, TypedError> {
    decode_marked(mark_in(name, encoding), name, encoding, bytes, checksum)
}

/// The same for a caller that keeps the mark.
pub(crate) fn decode_marked<T: Serialize + DeserializeOwned>(
    mark: [u8; 2],
    name: &'static str,
    encoding: Encoding,
    bytes: &[u8],
    checksum: Option<Checksum>,
) -> Result<T, TypedError> {
    match bytes.strip_prefix(&mark) {
        Some(value) => decode(encoding, value, checksum),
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
    // This runs for each call, and a search for a character is several times as fast as one for "::".
    let path = std::any::type_name::<T>();
    let path = if path.ends_with('>') { path.split('<').next().unwrap_or(path) } else { path };
    path.rsplit_once(':').map_or(path, |(_, name)| name)
}

impl Message {
    /// A message with a value in [unchecked postcard](Encoding::UncheckedPostcard), which may be of a type of another crate, for the
    /// [handler](typed_message_fn) of a channel.
    ///
    /// This ignores the encoding and the order key of a [`TypedMessage`]. For such a type, use `Message::of`.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(Encoding::UncheckedPostcard, value)?.0))
    }

    /// A typed message with normal priority.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<M: TypedMessage>(message: &M) -> Result<Self, TypedError> {
        let (body, checksum) = encode_named(M::name(), M::ENCODING, message)?;
        Ok(Self { order_key: message.order_key(), checksum, ..Self::new(M::CHANNEL, body) })
    }

    /// Decodes a message that was made with [`Message::of`], for a mock that is given one.
    ///
    /// # Errors
    /// The body is not of this type.
    pub fn read<M: TypedMessage>(&self) -> Result<M, TypedError> {
        decode_named(M::name(), M::ENCODING, &self.body, self.checksum)
    }
}

impl Received {
    /// Decodes a message that was made with [`Message::of`].
    ///
    /// # Errors
    /// The body cannot be decoded. The caller must check that it came on the type's channel.
    pub fn read<M: TypedMessage>(&self) -> Result<M, TypedError> {
        decode_named(M::name(), M::ENCODING, &self.body, self.checksum)
    }
}

impl Request {
    /// A typed request, with its order key. Read the reply with [`Reply::read`].
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<R: TypedRequest>(request: &R, timeout: Duration) -> Result<Self, TypedError> {
        Ok(Self { order_key: request.order_key(), ..Self::without_key(request, timeout)? })
    }

    /// The same for a client, whose requests have no order.
    pub(crate) fn without_key<R: TypedRequest>(request: &R, timeout: Duration) -> Result<Self, TypedError> {
        let (body, checksum) = encode_named(R::name(), R::ENCODING, request)?;
        Ok(Self { checksum, ..Self::new(R::CHANNEL, body, timeout) })
    }

    /// Decodes a request that was made with [`Request::of`], for a mock that is given one.
    ///
    /// # Errors
    /// The body is not of this type.
    pub fn read<R: TypedRequest>(&self) -> Result<R, TypedError> {
        decode_named(R::name(), R::ENCODING, &self.body, self.checksum)
    }

    /// A request with a value in [unchecked postcard](Encoding::UncheckedPostcard), which may be of a type of another crate, for the
    /// [handler](typed_request_fn) of a channel. Read the reply with [`Reply::decode`].
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn encode<T: Serialize>(channel: Channel, value: &T, timeout: Duration) -> Result<Self, TypedError> {
        Ok(Self::new(channel, encode(Encoding::UncheckedPostcard, value)?.0, timeout))
    }
}

impl Reply {
    /// The reply to a typed request, which [`read`](Self::read) decodes, for a mock to return.
    ///
    /// # Errors
    /// The value cannot be encoded.
    pub fn of<R: TypedRequest>(life: cluster_types::Life, reply: &R::Reply) -> Result<Self, TypedError> {
        encode(R::ENCODING, reply).map(|(body, checksum)| Self { life, body, checksum })
    }

    /// Decodes the reply from [unchecked postcard](Encoding::UncheckedPostcard).
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, TypedError> {
        decode_unchecked(&self.body)
    }

    /// Decodes the reply to a typed request.
    ///
    /// # Errors
    /// The body cannot be decoded.
    pub fn read<R: TypedRequest>(&self) -> Result<R::Reply, TypedError> {
        decode(R::ENCODING, &self.body, self.checksum)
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

fn message_handler<M, F, D>(read: Decode<M>, handle: F) -> Arc<dyn MessageHandler>
where
    M: DeserializeOwned + Send + 'static,
    F: Fn(Context, M) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    message_fn(move |from, received: Received| {
        let handled = read(&received.body, received.checksum).map(|message| handle(from, message));
        async move {
            match handled {
                Ok(handling) => handling.await,
                Err(unreadable) => Err(refusal(&unreadable)),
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
    request_handler(Encoding::UncheckedPostcard, decode_plain, handle)
}

fn request_handler<R, P, F, D>(encoding: Encoding, read: Decode<R>, handle: F) -> Arc<dyn RequestHandler>
where
    R: DeserializeOwned + Send + 'static,
    P: Serialize + Send + 'static,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<P, HandlerError>> + Send + 'static,
{
    request_fn(move |from: Context, body: Bytes| {
        let handling = read(&body, from.request_checksum()).map(|request| handle(from.clone(), request));
        async move { encoded_reply(encoding, &from, handling).await.map(Bytes::from) }
    })
}

async fn encoded_reply<P: Serialize>(
    encoding: Encoding,
    from: &Context,
    handling: Result<impl Future<Output = Result<P, HandlerError>>, TypedError>,
) -> Result<Vec<u8>, HandlerError> {
    let reply = handling.map_err(|unreadable| refusal(&unreadable))?.await?;
    let encoded = encode_into(Vec::with_capacity(FIRST_CAPACITY), encoding, &reply);
    let (reply, checksum) = encoded.map_err(|error| HandlerError::failed(error.to_string()))?;
    from.note_reply_checksum(checksum);
    Ok(reply)
}

/// Runs the handler of a typed request for a wrapper, which can add to the reply without a further allocation.
pub fn answer_with<'a, R, F, D>(
    handle: &F,
    from: &'a Context,
    body: Bytes,
) -> impl Future<Output = Result<Vec<u8>, HandlerError>> + use<'a, R, F, D>
where
    R: TypedRequest,
    F: Fn(Context, R) -> D,
    D: Future<Output = Result<R::Reply, HandlerError>>,
{
    let request = decode_named(R::name(), R::ENCODING, &body, from.request_checksum());
    encoded_reply(R::ENCODING, from, request.map(|request| handle(from.clone(), request)))
}

/// The handler behind `Router::answer`, for another channel than that of the request's type.
pub fn answerer<R, F, D>(handle: F) -> Arc<dyn RequestHandler>
where
    R: TypedRequest,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
{
    request_handler(R::ENCODING, |body, sum| decode_named(R::name(), R::ENCODING, body, sum), handle)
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
        self.on_message(
            M::CHANNEL,
            message_handler(|body, sum| decode_named(M::name(), M::ENCODING, body, sum), handle),
        )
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
        self.on_message(
            M::CHANNEL,
            message_handler(|body, sum| decode_named(M::name(), M::ENCODING, body, sum), handle),
        )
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
