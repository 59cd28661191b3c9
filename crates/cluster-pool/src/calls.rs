//! Streaming calls: each side sends any number of typed items, for a subscription, an upload or a conversation.
//!
//! Each call has a stream of its own, so a slow reader delays only its own call. The handler reports
//! the outcome after its last item.
//!
//! The server registers a [`streaming_fn`], and the caller uses [`Peer::open_call`](crate::Peer::open_call), or
//! [`begin`] on a stream that is open already.

// caller:  stream (channel, headers, deadline) | item | item | ... | end of the stream
// handler:                                       item | item | ... | outcome: code, words
//
// Both sides use the same two types, which differ in how the items end: the caller finishes its stream, and the handler
// writes an outcome. The outcome travels in the frame of a refusal, with the code `DONE` for success. An item whose
// checksum is not that of the one before follows a frame with the new one. These frames are part of the wire format.

mod error;
pub mod traits;
mod unary;

use std::future::{Future, poll_fn};
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use cluster_transport::transport::{CloseCode, RecvHalf, SendHalf};
use cluster_types::envelope::{self, HEADER_LEN};
use cluster_types::sync::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::client::{ConnectionManager, ManagedConnection, Need, Retry, RetryError};
use crate::handler::context::Context;
use crate::handler::traits::{CallHandler, HandlerError, StreamHandler, stream_fn};
use crate::link::LinkStream;
use crate::message::encoding::Encoding;
use crate::message::{Channel, Checksum, Headers, Request, means_unhandled};
use crate::peer::{Fate, Peer};
use crate::router::{ChannelTaken, Router};
use crate::sync::deadline::after;
use crate::typed::{Decode, TypedRequest, bare_name_of, decode_named, encode_named};
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};
pub use error::CallError;
use error::cut_short;

/// The longest item, in bytes (4 MiB). Send anything longer as several items. The receiver applies its own value, so
/// raising it would make the previous release cut such calls short.
#[doc(hidden)]
pub const ITEM_LEN_MAX: usize = 4 * 1024 * 1024;

/// A call in which both sides send items of these types, none or many.
pub trait StreamingCall: Send + 'static {
    /// The call's channel. No other call may use it.
    const CHANNEL: Channel;
    /// How the items of both sides are encoded. With [`Encoding::MessagePack`], their types can gain and lose fields.
    const ENCODING: Encoding = Encoding::Postcard;
    /// An item that the caller sends.
    type Request: Serialize + DeserializeOwned + Send + 'static;
    /// An item that the handler sends.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The name that both sides use for the call; see [`TypedMessage::name`](crate::TypedMessage::name). Each item is
    /// prefixed with two bytes derived from it.
    #[must_use]
    fn name() -> &'static str {
        bare_name_of::<Self>()
    }
}

/// A sending half, shared by the code that sends items and the code that watches for the reader's end.
#[derive(Clone)]
struct CallSend(
    /// Locked only during a poll.
    Arc<Mutex<SendState>>,
);

struct SendState {
    half: Box<dyn SendHalf>,
    last_frame: LastFrame,
}

/// How far the write of the last frame has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastFrame {
    Complete,
    /// None of it was written, or the stream has failed. Another frame may be tried.
    Unsent,
    /// A part of it was written. The reader would take further bytes for the rest.
    Torn,
}

impl CallSend {
    fn new(half: Box<dyn SendHalf>) -> Self {
        Self(Arc::new(Mutex::new(SendState { half, last_frame: LastFrame::Complete })))
    }

    async fn write(&self, frame: &[u8]) -> io::Result<()> {
        if self.0.lock().last_frame == LastFrame::Torn {
            return Err(io::Error::other("an earlier `send` was cancelled in the middle of its item"));
        }
        let mut rest = frame;
        while !rest.is_empty() {
            let written = poll_fn(|cx| {
                let mut state = self.0.lock();
                let written = Pin::new(&mut *state.half).poll_write(cx, rest);
                let is_torn = written.is_pending() && rest.len() < frame.len();
                state.last_frame = if is_torn { LastFrame::Torn } else { LastFrame::Unsent };
                written
            });
            rest = &rest[written.await?..];
        }
        self.0.lock().last_frame = LastFrame::Complete;
        Ok(())
    }

    /// Waits until the other side stops reading, has received all of a finished stream, or the link ends.
    async fn stopped(&self) {
        poll_fn(|cx| self.0.lock().half.poll_stopped(cx)).await;
    }
}

/// Sends this side's items. If the caller drops it without calling [`finish`](Self::finish), the call is cancelled.
pub struct ItemSender<T> {
    half: CallSend,
    /// The call's name.
    name: &'static str,
    encoding: Encoding,
    /// That of the last item that was sent.
    checksum: Option<Checksum>,
    /// Whether the end of the stream ends the items. If not, the outcome follows them.
    ends_stream: bool,
    of: PhantomData<fn(T)>,
}

impl<T> std::fmt::Debug for ItemSender<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ItemSender")
    }
}

impl<T: Serialize> ItemSender<T> {
    fn new<C: StreamingCall>(half: CallSend, ends_stream: bool) -> Self {
        Self { half, name: C::name(), encoding: C::ENCODING, checksum: None, ends_stream, of: PhantomData }
    }

    /// Sends one item. Waits while the other side's receive window is full.
    ///
    /// # Errors
    /// The other side no longer reads, or the item cannot be sent.
    ///
    /// # Cancel safety
    /// Not cancel safe: the item may have been sent in part, and then every later `send` fails.
    pub async fn send(&mut self, item: &T) -> Result<(), CallError> {
        let (body, checksum) = encode_named(self.name, self.encoding, item)?;
        if body.len() > ITEM_LEN_MAX {
            return Err(CallError::TooLong { len: body.len() });
        }
        let mut frame = BytesMut::with_capacity(wire::CHECKSUM_FRAME_LEN + HEADER_LEN + body.len());
        if checksum != self.checksum {
            wire::item_checksum(&mut frame, checksum);
        }
        frame.extend_from_slice(&envelope::header(wire::KIND_ITEM, body.len()));
        frame.put(body);
        self.half.write(&frame).await.map_err(|e| cut_short(self.name, e))?;
        self.checksum = checksum;
        Ok(())
    }

    /// Ends the caller's items. In a handler this does nothing: the handler's return ends its items.
    pub fn finish(self) {
        if self.ends_stream {
            self.half.0.lock().half.finish();
        }
    }
}

/// Receives the other side's items. If the caller drops it before the end, the call is cancelled.
pub struct ItemReceiver<T> {
    half: Box<dyn RecvHalf>,
    /// The call's name.
    name: &'static str,
    decode: Decode<T>,
    /// That of the items to come.
    checksum: Option<Checksum>,
    reader: FrameBuffer,
    /// The call's deadline as the caller gave it. An earlier, inherited one is enforced only by the other side. A
    /// handler has none here: the router stops it at its own.
    ends: Option<Instant>,
    /// Whether an outcome follows the items. If not, the end of the stream ends them.
    outcome_due: bool,
    /// Set once the end or an error has been returned.
    is_over: bool,
}

impl<T> std::fmt::Debug for ItemReceiver<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ItemReceiver").field("over", &self.is_over).finish_non_exhaustive()
    }
}

impl<T: DeserializeOwned> ItemReceiver<T> {
    fn new<C: StreamingCall>(half: Box<dyn RecvHalf>, ends: Option<Instant>, outcome_due: bool) -> Self
    where
        T: Serialize,
    {
        Self {
            half,
            name: C::name(),
            decode: |body, checksum| decode_named(C::name(), C::ENCODING, body, checksum),
            checksum: None,
            reader: FrameBuffer::default(),
            ends,
            outcome_due,
            is_over: false,
        }
    }

    /// The next item, or `None` when the call has ended successfully.
    ///
    /// # Errors
    /// The call ended in any other way. Later calls return `None`.
    ///
    /// # Cancel safety
    /// Safe: no item is lost.
    pub async fn next(&mut self) -> Result<Option<T>, CallError> {
        if self.is_over {
            return Ok(None);
        }
        let next = match self.ends {
            Some(ends) => {
                let in_time = std::pin::pin!(async { tokio::time::timeout_at(ends, self.read()).await });
                match crate::sync::any_executor::anywhere(in_time).await.unwrap_or(Err(CallError::Late)) {
                    // The other side cancels the call at its own deadline, which is rounded down to milliseconds.
                    Err(CallError::CutShort(_)) if Instant::now() + Duration::from_millis(1) >= ends => {
                        Err(CallError::Late)
                    }
                    next => next,
                }
            }
            None => self.read().await,
        };
        self.is_over = !matches!(next, Ok(Some(_)));
        next
    }

    async fn read(&mut self) -> Result<Option<T>, CallError> {
        loop {
            // The buffer keeps a partly read frame, which makes this cancel safe. `None` is for the read budget: items
            // count against no shared limit on memory.
            let frame = self.reader.next(&mut *self.half, ITEM_LEN_MAX, None).await.map_err(|error| match error {
                FrameError::Io(error) => cut_short(self.name, error),
                other => CallError::CutShort(other.to_string()),
            })?;
            match frame {
                Some((wire::KIND_ITEM, body)) => return Ok(Some((self.decode)(&body, self.checksum)?)),
                Some((wire::KIND_CHECKSUM, body)) => {
                    self.checksum = wire::read_item_checksum(body).map_err(|e| CallError::CutShort(e.to_string()))?;
                }
                Some((wire::KIND_REFUSAL, body)) if self.outcome_due => {
                    let outcome = wire::read_refusal(body).map_err(|e| CallError::CutShort(e.to_string()))?;
                    return match outcome {
                        (CloseCode::DONE, _) => Ok(None),
                        (CloseCode::FAILED, words) => Err(CallError::Failed(words)),
                        (code, words) if means_unhandled(code) => Err(CallError::Refused(words)),
                        (code, words) => Err(CallError::Failed(format!("{words} ({code})"))),
                    };
                }
                Some((found, _)) if wire::is_known(found) => {
                    return Err(CallError::CutShort(format!("a frame of kind {found} came in a call")));
                }
                // A frame kind of a later version.
                Some(_) => {}
                None if self.outcome_due => {
                    return Err(CallError::CutShort("the call ended without a status".into()));
                }
                None => return Ok(None),
            }
        }
    }
}

/// Starts a call, as its caller, on a stream that was opened to the handler of the call's channel with `ends` as its
/// deadline.
#[must_use]
pub fn begin<C: StreamingCall>(
    LinkStream { send, recv }: LinkStream,
    ends: Option<Instant>,
) -> (ItemSender<C::Request>, ItemReceiver<C::Reply>) {
    (ItemSender::new::<C>(CallSend::new(send), true), ItemReceiver::new::<C>(recv, ends, true))
}

impl Peer {
    /// Starts a call that may take as long as `lasts`. Inside a handler, the call also ends when the deadline of the
    /// request being handled passes. Waits for a link for at most `timeout`.
    ///
    /// # Errors
    /// There was no link, or the link ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        headers: Headers,
        lasts: Option<Duration>,
        timeout: Duration,
    ) -> Result<(ItemSender<C::Request>, ItemReceiver<C::Reply>), CallError> {
        let ends = lasts.map(|span| after(Instant::now(), span));
        let stream = self.open_stream_with(C::CHANNEL, headers, ends, timeout).await?;
        Ok(begin::<C>(stream, ends))
    }
}

impl ManagedConnection {
    /// Sends a typed request and waits for the reply; see [`request`](Self::request).
    ///
    /// # Errors
    /// The request failed or cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// Safe: the node is told. A handler that has begun [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn ask<R: TypedRequest + Sync>(&self, request: &R, timeout: Duration) -> Result<R::Reply, CallError> {
        let reply = self.call(Request::without_key(request, timeout)?).await?;
        Ok(reply.read::<R>()?)
    }

    /// Starts a call as a client; see [`Peer::open_call`].
    ///
    /// # Errors
    /// As for [`Peer::open_call`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        headers: Headers,
        lasts: Option<Duration>,
        timeout: Duration,
    ) -> Result<(ItemSender<C::Request>, ItemReceiver<C::Reply>), CallError> {
        let ends = lasts.map(|span| after(Instant::now(), span));
        let stream = self.open_stream(C::CHANNEL, headers, ends, timeout).await?;
        Ok(begin::<C>(stream, ends))
    }
}

impl ConnectionManager {
    /// Sends a typed request to any of the nodes, and to another one if that fails; see
    /// [`execute_with_retry`](Self::execute_with_retry). `timeout` applies to each attempt, once it has a connection.
    /// The [deadline](crate::ConnectionConfig::deadline) limits the whole call.
    ///
    /// ```
    /// use cluster_pool::{CallError, Channel, ConnectionManager, Retry, TypedRequest};
    /// use serde::{Deserialize, Serialize};
    /// use std::time::Duration;
    ///
    /// /// How many of these are there?
    /// #[derive(Serialize, Deserialize)]
    /// struct Stock(String);
    ///
    /// impl TypedRequest for Stock {
    ///     const CHANNEL: Channel = Channel(5);
    ///     type Reply = u64;
    /// }
    ///
    /// async fn is_sold_out(shop: &ConnectionManager, item: String) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    ///     Ok(shop.ask(&Stock(item), Retry::Always, Duration::from_secs(1)).await? == 0)
    /// }
    /// ```
    ///
    /// # Errors
    /// The last failure, and the number of attempts.
    ///
    /// # Cancel safety
    /// Safe: the node is told. A handler that has begun [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn ask<R: TypedRequest + Sync>(
        &self,
        request: &R,
        retry: Retry,
        timeout: Duration,
    ) -> Result<R::Reply, RetryError<CallError>> {
        let request = Request::without_key(request, timeout).map_err(|e| RetryError::Operation {
            attempts: 1,
            earlier: Fate::NotSent,
            source: e.into(),
        })?;
        let asked = self.execute_needing(Need::Requests(R::CHANNEL), retry, |node| {
            let request = request.clone();
            async move { Ok(node.call(request).await?.read::<R>()?) }
        });
        asked.await
    }
}

/// Makes a function the handler of a call, for [`Router::on_stream`].
pub fn streaming_fn<C, F, D>(handle: F) -> Arc<dyn StreamHandler>
where
    C: StreamingCall,
    F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let handler = stream_fn(move |context: Context, LinkStream { send, recv }| {
        let half = CallSend::new(send);
        let requests = ItemReceiver::new::<C>(recv, None, false);
        let handled = handle(context, requests, ItemSender::new::<C>(half.clone(), false));
        async move {
            let outcome = tokio::select! {
                biased;
                outcome = handled => outcome,
                // The caller has gone.
                () = half.stopped() => return,
            };
            let outcome = match outcome {
                Ok(()) => wire::refusal(CloseCode::DONE, ""),
                Err(error) => wire::refusal(error.code(), error.words()),
            };
            if half.0.lock().last_frame != LastFrame::Complete {
                // The outcome would hide that the last item is missing, or be taken for the rest of it.
                return half.0.lock().half.reset(CloseCode::FAILED);
            }
            if half.write(&outcome).await.is_ok() {
                half.0.lock().half.finish();
                // Keeps the link in use until the caller has read everything.
                half.stopped().await;
            }
        }
    });
    Arc::new(CallHandler(handler))
}

impl Router {
    /// Serves a call from now on.
    ///
    /// # Errors
    /// The channel already has a handler.
    pub fn on_call<C, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        C: StreamingCall,
        F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
        D: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.on_stream(C::CHANNEL, streaming_fn::<C, F, D>(handle))
    }
}
