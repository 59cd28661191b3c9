//! The router passes what peers send to the handler of its channel. A message whose channel has no handler goes to the
//! inbox of the [`Peer`](crate::Peer) that sent it.
//!
//! It serves the streams of a pool. A slow handler delays only the senders of its own messages. A handler that panics
//! is counted and reported to the sender, and affects nothing else.

mod answering;
mod builder;
mod elsewhere;
mod guarded;
mod handlers;
mod lanes;
mod ordering;
mod read_ahead;
mod requests;
mod stats;
mod streams;
mod table;
mod unpacking;

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::NodeId;
use cluster_types::envelope::EnvelopeError;
use dashmap::DashMap;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use answering::Answer;
pub use builder::RouterBuilder;
use elsewhere::Elsewhere;
pub use handlers::{
    Handled, HandlerError, MessageHandler, RequestHandler, StreamHandler, message_fn, request_fn, stream_fn,
};
#[cfg(feature = "mock")]
pub use handlers::{MockMessageHandler, MockRequestHandler, MockStreamHandler};
use read_ahead::ReadAhead;
pub use table::ChannelTaken;
use table::Handlers;
use unpacking::Unpacked;

use crate::context::{Context, Origin, Owner};
use crate::deadline::after;
use crate::frame::{FrameBuffer, FrameError};
use crate::limited_log::RateLimitedLog;
use crate::link::gathering::Missing;
use crate::link::{Link, LinkStream};
use crate::messaging::{Channel, Headers, Inbox, Received, wire};
use crate::pool::StreamServer;
use crate::read_budget::ReadBudget;
use crate::spans;
use crate::spawn::Spawner;
use crate::transport::CloseCode;
pub use stats::RouterStats;
use stats::{Counters, add};

#[expect(deprecated, reason = "the path of version 0.1")]
#[doc(hidden)]
pub use crate::compat::Turned;

/// Default limit of requests handled at once, per channel.
const CONCURRENCY: usize = 64;

#[derive(Debug)]
struct Requests {
    handler: Arc<dyn RequestHandler>,
    /// Permits for the requests handled at once. More wait, and so do their requesters.
    turns: Semaphore,
}

#[derive(Debug, Default)]
struct Table {
    messages: Handlers<dyn MessageHandler>,
    requests: Handlers<Requests>,
    streams: Handlers<dyn StreamHandler>,
    /// Where handlers run, if not in the links' own tasks.
    elsewhere: Option<Arc<dyn Spawner>>,
    inboxes: DashMap<NodeId, Arc<Inbox>>,
    turns: ordering::OrderingQueues,
    violation_log: RateLimitedLog,
    blocked_log: RateLimitedLog,
    /// Memory for data that has been read but not handled yet.
    room: ReadBudget,
    /// The same for unpacked bodies. It is taken only while holding `room` for the packed form, never the other way
    /// round, which rules out a deadlock.
    unpacked: ReadBudget,
    counters: Counters,
}

/// Serves what peers send. Cheap to clone; clones are the same router.
#[derive(Debug, Clone, Default)]
pub struct Router(Arc<Table>, Owner);

impl Router {
    /// A router without handlers: every message goes to the inbox of its sender's peer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a router with handlers.
    #[must_use]
    pub fn builder() -> RouterBuilder {
        RouterBuilder::default()
    }

    /// Handles a channel's messages from now on. Those of one sender and priority are handled one after the other, in
    /// order.
    ///
    /// # Errors
    /// The channel already has a handler for messages.
    pub fn on_message(&self, channel: Channel, handler: Arc<dyn MessageHandler>) -> Result<(), ChannelTaken> {
        self.0.messages.add(
            channel,
            match &self.0.elsewhere {
                Some(there) => Arc::new(Elsewhere::new(handler, Arc::clone(there))),
                None => handler,
            },
        )
    }

    /// Handles a channel's requests from now on, up to 64 at once.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn on_request(&self, channel: Channel, handler: Arc<dyn RequestHandler>) -> Result<(), ChannelTaken> {
        self.on_request_limited(channel, handler, CONCURRENCY)
    }

    /// Handles a channel's requests from now on, up to `at_once` at a time. More wait, and so do their requesters.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn on_request_limited(
        &self,
        channel: Channel,
        handler: Arc<dyn RequestHandler>,
        at_once: usize,
    ) -> Result<(), ChannelTaken> {
        let handler = match &self.0.elsewhere {
            Some(there) => Arc::new(Elsewhere::new(handler, Arc::clone(there))),
            None => handler,
        };
        self.0.requests.add(channel, Arc::new(Requests { handler, turns: Semaphore::new(at_once.max(1)) }))
    }

    /// Handles a channel's streams from now on.
    ///
    /// # Errors
    /// The channel already has a handler for streams.
    pub fn on_stream(&self, channel: Channel, handler: Arc<dyn StreamHandler>) -> Result<(), ChannelTaken> {
        self.0.streams.add(
            channel,
            match &self.0.elsewhere {
                Some(there) => Arc::new(Elsewhere::new(handler, Arc::clone(there))),
                None => handler,
            },
        )
    }

    /// Removes all handlers of a channel, and returns whether there were any. Work in progress is finished. Later
    /// requests and streams are refused. So are later messages, unless the sender's peer has an inbox for them.
    pub fn remove(&self, channel: Channel) -> bool {
        let removed =
            [self.0.messages.remove(channel), self.0.requests.remove(channel), self.0.streams.remove(channel)];
        removed.contains(&true)
    }

    /// The same router with an owner, such as the handle of the node it belongs to. Handlers reached through the
    /// returned router find `owner` in their [`Context`].
    #[must_use]
    pub fn owned_by(&self, owner: Arc<dyn Any + Send + Sync>) -> Self {
        Self(Arc::clone(&self.0), Some(owner))
    }

    pub(crate) fn room(&self) -> &ReadBudget {
        &self.0.room
    }

    /// The longest frame that is read. Requests have the longest ones.
    fn frame_len_max(&self) -> usize {
        self.0.room.limits.message_len_max + wire::HEAD_LEN_MAX
    }

    /// The inbox for a node's messages, shared by all its peers here.
    pub(crate) fn join_inbox(&self, node: &NodeId) -> Arc<Inbox> {
        let mut inbox = self.0.inboxes.entry(node.clone()).or_default();
        if !inbox.join() {
            *inbox = Arc::default();
            inbox.join();
        }
        Arc::clone(&inbox)
    }

    /// Closes one of the node's peers. Its inbox is closed with the last of them.
    pub(crate) fn leave_inbox(&self, node: &NodeId, inbox: &Arc<Inbox>) {
        self.0.inboxes.remove_if(node, |_, current| Arc::ptr_eq(current, inbox) && inbox.leave());
    }

    /// The inbox for a link's messages. Members have one, clients do not.
    fn inbox(&self, link: &Link) -> Option<Arc<Inbox>> {
        if link.remote().client {
            return None;
        }
        self.0.inboxes.get(link.node()).map(|inbox| Arc::clone(&inbox))
    }

    fn note_handler_error(&self, error: &HandlerError) {
        let counters = &self.0.counters;
        add(if matches!(error, HandlerError::Failed(_)) { &counters.failures } else { &counters.refused });
    }

    /// The context for a handler.
    fn context(&self, link: &Link, channel: Channel, headers: Headers, deadline: Option<Instant>) -> Context {
        Context::new((link.node(), Origin::Link(link.clone())), channel, headers, deadline, &self.1)
    }

    /// The context for something that a node sent to itself.
    pub(crate) fn context_here(
        &self,
        (own, winding_down): (&NodeId, &CancellationToken),
        channel: Channel,
        headers: Headers,
        deadline: Option<Instant>,
    ) -> Context {
        Context::new((own, Origin::Own(winding_down.clone())), channel, headers, deadline, &self.1)
    }

    /// Passes a message to its handler. Returns the outcome.
    pub(crate) async fn take(&self, context: &Context, received: Received) -> CloseCode {
        let Some(handler) = self.0.messages.get(context.channel()) else {
            add(&self.0.counters.refused);
            return CloseCode::UNSUPPORTED;
        };
        add(&self.0.counters.messages);
        match self.guarded(context, handler.handle_message(context, received)).await {
            Ok(Ok(())) => CloseCode::DONE,
            Ok(Err(turned)) => {
                self.note_handler_error(&turned);
                turned.code()
            }
            Err(panicked) => {
                self.note_panic(context, &panicked);
                CloseCode::FAILED
            }
        }
    }

    fn note_panic(&self, context: &Context, panicked: &str) {
        add(&self.0.counters.panics);
        tracing::error!(target: "cluster_pool::router", peer = %context.node(), channel = %context.channel(), %panicked, "a handler panicked");
    }

    fn is_too_long(&self, body: &Bytes) -> bool {
        body.len() > self.0.room.limits.message_len_max
    }

    /// Refuses a stream whose purpose only later versions know.
    fn refuse_unknown(&self, stream: LinkStream) {
        add(&self.0.counters.unknown);
        stream.end(CloseCode::UNSUPPORTED);
    }

    /// Runs a handler in isolation: if it panics, the result is `Err` with the panic's message.
    async fn guarded<T>(&self, context: &Context, handler: impl Future<Output = T>) -> Result<T, String> {
        let note_held = |held: Duration| {
            add(&self.0.counters.blocked);
            let (peer, channel) = (context.node(), context.channel());
            self.0.blocked_log.say(|held_back| {
                tracing::warn!(target: "cluster_pool::router", %peer, %channel, ?held, held_back, "a handler blocked its thread, delaying other tasks");
            });
        };
        let _ending = context.ending();
        // Log lines of the handler carry the request's trace id.
        let span = context.trace().map_or_else(tracing::Span::none, |trace| {
            let (peer, channel) = (context.node(), context.channel());
            let trace_id = format_args!("{:032x}", trace.trace_id);
            tracing::info_span!(target: "cluster_pool::router", "handle", %peer, %channel, %trace_id)
        });
        guarded::guarded(spans::follow(context.clone().run(handler), span, context.headers()), note_held).await
    }

    fn note_violation(&self, link: &Link, what: &dyn fmt::Display) {
        add(&self.0.counters.violations);
        let emit = |held_back| {
            tracing::warn!(target: "cluster_pool::router", peer = %link.node(), %what, held_back, "a peer sent something that is not understood");
        };
        self.0.violation_log.say(emit);
    }
}

fn after_ms(deadline_ms: u32) -> Instant {
    after(Instant::now(), Duration::from_millis(u64::from(deadline_ms)))
}

#[async_trait]
impl StreamServer for Router {
    async fn serve(&self, link: &Link, mut stream: LinkStream) {
        let missing = Missing::of(link.gathering());
        let mut reader = FrameBuffer::reusing(link.spares());
        let first = self.first_frame(link, &mut stream, &mut reader).await;
        let (kind, body) = match first {
            Ok(Some(frame)) => frame,
            // Opened and given up again.
            Ok(None) => return,
            // Given up half-way, or the link has ended.
            Err(FrameError::Io(_)) => return,
            Err(FrameError::Envelope(EnvelopeError::TooLong { announced, .. })) => {
                return self.refuse_long(stream, announced).await;
            }
            Err(error) => {
                self.note_violation(link, &error);
                return stream.end(CloseCode::PROTOCOL);
            }
        };
        // Holds the memory until the request is handled.
        let held = reader.take_held();
        // Any other stream may last, and must not keep the spares.
        let _spares = reader.take_spares().filter(|_| kind == wire::KIND_REQUEST);
        let problem = match kind {
            wire::KIND_REQUEST => match wire::read_request(body) {
                // The frame limit allows for a longer head than this one's.
                Ok(asked) if self.is_too_long(&asked.body) => return self.refuse_long(stream, asked.body.len()).await,
                Ok(asked) => return self.serve_request(link, stream, (asked, held), None).await,
                Err(error) => error.to_string(),
            },
            wire::KIND_PACKED_REQUEST => match self.read_packed(link, body, held).await {
                Ok(Unpacked::Asked(asked, wanted, held)) => {
                    return self.serve_request(link, stream, (asked, held), wanted).await;
                }
                Ok(Unpacked::TooLong(len)) => return self.refuse_long(stream, len).await,
                Err(problem) => problem,
            },
            wire::KIND_LANE => match wire::read_lane(body) {
                Ok(Some(lane)) => return lanes::serve(self, link, stream, reader, lane).await,
                Ok(None) => return self.refuse_unknown(stream),
                Err(error) => error.to_string(),
            },
            wire::KIND_REQUESTS => return requests::serve(self, link, stream, reader).await,
            wire::KIND_STREAM => match wire::read_stream(body) {
                Ok(wire::Opened { channel, headers, deadline_ms, open }) => {
                    drop(held);
                    let _handled = link.begin_handling(open as usize);
                    let deadline = (deadline_ms > 0).then(|| after_ms(deadline_ms));
                    let context = self.context(link, channel, headers, deadline);
                    return self.serve_stream(link, stream, &context, &reader).await;
                }
                Err(error) => error.to_string(),
            },
            wire::KIND_STRIPE => match wire::read_stripe(body) {
                Ok(place) => {
                    stream.recv = Box::new(ReadAhead::new(reader.rest(), stream.recv));
                    match missing.add(place, stream) {
                        Ok(()) => return,
                        Err(back) => {
                            self.note_violation(link, &"a part of an unknown large transfer");
                            return back.end(CloseCode::PROTOCOL);
                        }
                    }
                }
                Err(error) => error.to_string(),
            },
            kind if wire::is_known(kind) => format!("a stream that begins with kind {kind}"),
            _ => return self.refuse_unknown(stream),
        };
        self.note_violation(link, &problem);
        stream.end(CloseCode::PROTOCOL);
    }
}
