//! The router passes what peers send to the handler of its channel. A message whose channel has no handler goes to the
//! inbox of the [`Peer`](crate::Peer) that sent it, and is refused if the application does not read there.
//!
//! It serves the streams of a pool. A slow handler delays only the senders of its own messages. A handler that panics
//! is counted and reported to the sender, and affects nothing else.

// # How a stream is served
// `dispatch` reads the first frame of each inbound stream, and passes the stream on:
//
// | the stream carries | it is read in | the handler is called in |
// |---|---|---|
// | the messages of one priority | `message_lane` | `messages` |
// | messages and requests with order keys | `keyed_lane` | `messages`, `requests` |
// | many small requests | `request_lane` | `requests` |
// | one long request | `dispatch`, `request_stream` | `requests` |
// | the application's own bytes | | `streams` |
// | the same, if they are few and all there | `request_lane`, `lane_stream` | `streams` |
//
// `table` has the handlers, `lane_order` keeps messages in order across reconnects, and `memory` and `decompression`
// account for memory. `clients` knows which handlers a client may call.
//
// # Terms
// - A link's `credit()` has its flow-control state, such as its unsent replies and its *start limit*. That limits the
//   handlers which have been given a task and have not yielded yet.
// - A channel's *placement* decides from the time that its handlers take whether the next one gets a task.
//
// # Streams and codes
// A `FrameBuffer` reads the frames of a stream. Its `next` waits for a frame, reserves the memory of a long one, and
// is cancel safe. Its `take` returns only a frame that is buffered already, and reserves nothing. After `TooLong`,
// `skip` discards that frame as it arrives. `FrameError::Io` means that the stream or the link has ended; any other
// error is the sender's fault. `docs/dev/wire.md` specifies the frames.
//
// A stream's `end` aborts both directions with a code. On the sending half, `finish` ends it after the data written so
// far, and `poll_stopped` is ready once the other side has everything, has stopped reading, or is gone.
//
// The code of an outcome tells a message's sender whether it may retry. `DONE` means taken. `REFUSED`, `UNSUPPORTED`,
// `OVERLOADED`, `DRAINING`, `TOO_LARGE` and `MISMATCH` promise that nothing was done. Any other code leaves that open.
//
// If a lane of messages, keyed or not, ends while its link lives, the sender does not repeat the unreported ones. They
// end as maybe delivered, and it opens a new lane for the rest. The codes `DRAINING` and `UNSUPPORTED` tell it instead
// that none was looked at, so they may end a lane only before its first message.
//
// # Handling each message once
// A sender repeats its unreported messages after a reconnect. So each lane of a series has a `DeliveryLog`, which
// outlives the link. A lane calls it in this order for each message:
//
// 1. `is_new` says whether the number is above all that the log has seen. If not, the lane skips the message, and the
//    log has its outcome reported again.
// 2. `enter` records the number, if the lane will read on before the message is settled. Its guard takes the number
//    back when it is dropped, unless `arrived` has been called.
// 3. `handle` returns a guard that settles the message: with the detail given to `ended`, or as failed if it is just
//    dropped. A message in the inbox is settled when it is taken or refused there, so `pass_on` disarms the guard.
//
// Only the latest lane of a log reports. `begin_lane` gives it a *generation*, `has_outcomes` waits for something to
// report or returns `false` to an older generation, and `report` returns the frames to write.
//
// # Memory
// Every charge is a guard, and is released by dropping it. So where a guard is dropped decides what is bounded.
//
// | what | charged by | held until | without room |
// |---|---|---|---|
// | a long body | the `FrameBuffer`, as a `Reservation` from `read_budget` | it is handled | reading waits |
// | a long unpacked body | `decompression`, from `unpacked_budget` | it is handled | unpacking waits |
// | a request, or a message with a key | `Memory::hold_item` | it is handled | it is shed |
// | a long reply | `Memory::hold_reply` | it is sent, or in the next report | an error replaces it |
//
// After each frame, the lane takes the reservation from its reader with `take_reservation`. A sender has a separate
// `Share` of each budget for messages, for items with keys and for requests, so that slow handlers of one kind do not
// use up the share of another.

mod admission;
mod builder;
pub(crate) mod clients;
mod decompression;
mod dispatch;
pub(crate) mod handle;
pub(crate) mod internal;
mod keyed_lane;
mod lane_order;
mod lane_stream;
mod memory;
mod message_lane;
mod messages;
mod read_ahead;
mod request_lane;
mod request_stream;
mod requests;
mod stats;
mod streams;
pub(crate) mod table;

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{CloseCode, Spawner};
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use dashmap::DashMap;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::flow::activity::Activity;
use crate::flow::limiter::Limiter;
use crate::flow::read_budget::ReadBudget;
use crate::handler::context::{Context, Origin, Work};
use crate::handler::inbox::Inbox;
use crate::handler::panics;
use crate::handler::placement::Placement;
use crate::handler::spawned::Spawned;
pub(crate) use crate::handler::traits::HandlerError;
pub use crate::handler::traits::{Handled, MessageHandler, RequestHandler, StreamHandler};
#[cfg(feature = "mock")]
pub use crate::handler::traits::{MockMessageHandler, MockRequestHandler, MockStreamHandler};
use crate::link::{Link, LinkStream};
use crate::message::{Channel, Detail, Headers, spans};
use crate::sync::deadline::after;
use crate::sync::rate_limited_log::RateLimitedLog;
use crate::wire;
pub use builder::RouterBuilder;
use memory::Memory;
pub(crate) use requests::{Answer, Intake};
pub(crate) use table::ADMIN_HEADER;
pub use table::ChannelTaken;
use table::Handlers;

pub use crate::flow::read_budget::{MESSAGE_LEN_MAX, ReadLimits};
pub use crate::flow::stalls::{Stall, StallKind};
pub(crate) use handle::Router;
pub use stats::RouterStats;
use stats::{Counters, add};

/// As the number of requests that are handled at once: only their bytes limit them.
const UNLIMITED: usize = usize::MAX;

/// The handler of a channel's requests.
#[derive(Debug)]
struct Requests {
    handler: Arc<dyn RequestHandler>,
    /// Permits for the requests handled at once. A limit of 0 counts as 1.
    limit: Option<Arc<Limiter>>,
    placement: Placement,
    /// Whether the channel is in `Table::cancel_on_drop`.
    cancel_on_drop: AtomicBool,
}

/// The handler of a channel's messages.
#[derive(Debug)]
struct Messages {
    handler: Arc<dyn MessageHandler>,
    placement: Placement,
}

/// The handler of a channel's streams.
#[derive(Debug)]
struct Streams {
    handler: Arc<dyn StreamHandler>,
    /// Whether it serves a streaming call, whose caller can read a refusal.
    is_call: bool,
}

/// What all clones of a router share.
#[derive(Debug, Default)]
struct Table {
    messages: Handlers<Messages>,
    requests: Handlers<Requests>,
    /// The channels whose request handlers are dropped with their callers. Locked to add a handler or a channel.
    cancel_on_drop: Mutex<BTreeSet<Channel>>,
    streams: Handlers<Streams>,
    open_channels: clients::OpenChannels,
    /// Where handlers run, if not in the links' own tasks.
    handler_spawner: Option<Arc<dyn Spawner>>,
    /// The messages that no handler serves, for each node that has a `Peer` here.
    inboxes: DashMap<NodeId, Arc<Inbox>>,
    lane_order: lane_order::LaneOrder,
    /// These limit warnings that a sender or a handler could cause without end to one a second each.
    violation_log: RateLimitedLog,
    blocked_log: RateLimitedLog,
    unserved_log: RateLimitedLog,
    cut_short_log: RateLimitedLog,
    memory: Memory,
    /// Memory for data that has been read but not handled yet.
    read_budget: ReadBudget,
    /// The same for unpacked bodies. It is taken only while holding `read_budget` for the packed form, never the other
    /// way round, which rules out a deadlock.
    unpacked_budget: ReadBudget,
    counters: Counters,
}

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
        let handler = match &self.0.handler_spawner {
            Some(there) => Arc::new(Spawned::new(handler, Arc::clone(there))),
            None => handler,
        };
        self.0.messages.add(channel, Arc::new(Messages { handler, placement: Placement::new() }))
    }

    /// Handles a channel's requests from now on, as many at once as fit into [memory](crate::router::ReadLimits).
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn on_request(&self, channel: Channel, handler: Arc<dyn RequestHandler>) -> Result<(), ChannelTaken> {
        self.on_request_limited(channel, handler, UNLIMITED)
    }

    /// Handles a channel's requests from now on, up to `at_once` at a time. More wait, and so do their requesters.
    /// Once one of them has missed its deadline, those with little more time are refused as
    /// [overloaded](crate::peer::PeerError::is_overloaded), so that the handlers keep doing work that is still wanted.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn on_request_limited(
        &self,
        channel: Channel,
        handler: Arc<dyn RequestHandler>,
        at_once: usize,
    ) -> Result<(), ChannelTaken> {
        let handler = match &self.0.handler_spawner {
            Some(there) => Arc::new(Spawned::new(handler, Arc::clone(there))),
            None => handler,
        };
        let limit = (at_once != UNLIMITED).then(|| Limiter::new(at_once));
        let channels = self.0.cancel_on_drop.lock();
        let cancel_on_drop = AtomicBool::new(channels.contains(&channel));
        self.0.requests.add(channel, Arc::new(Requests { handler, limit, placement: Placement::new(), cancel_on_drop }))
    }

    /// Drops the handlers of a channel's requests at their next `await` [when their callers go](Self#when-a-caller-goes),
    /// instead of running them to their end. Use it for long polls and for handlers that only read. Their own calls
    /// then end at their caller's deadline too.
    ///
    /// Call it before or after you add the handler. It lasts until the channel is [removed](Self::remove).
    pub fn cancel_on_drop(&self, channel: Channel) {
        let mut channels = self.0.cancel_on_drop.lock();
        channels.insert(channel);
        if let Some(requests) = self.0.requests.get(channel, &Headers::new()) {
            requests.cancel_on_drop.store(true, Ordering::Relaxed);
        }
    }

    /// Handles a channel's streams from now on.
    ///
    /// # Errors
    /// The channel already has a handler for streams.
    pub fn on_stream(&self, channel: Channel, handler: Arc<dyn StreamHandler>) -> Result<(), ChannelTaken> {
        let is_call = handler.is_call();
        let handler = match &self.0.handler_spawner {
            Some(there) => Arc::new(Spawned::new(handler, Arc::clone(there))),
            None => handler,
        };
        self.0.streams.add(channel, Arc::new(Streams { handler, is_call }))
    }

    /// Whether a channel has a handler for streams. A service that adds several handlers can ask first, so that a
    /// failure leaves none of them behind.
    #[must_use]
    pub fn handles_streams(&self, channel: Channel) -> bool {
        self.0.streams.has(channel)
    }

    /// Removes all handlers of a channel, and returns whether there were any. Work in progress is finished. Later
    /// requests and streams are refused. So are later messages, unless the inbox of the sender's peer is read.
    pub fn remove(&self, channel: Channel) -> bool {
        self.0.cancel_on_drop.lock().remove(&channel);
        let removed =
            [self.0.messages.remove(channel), self.0.requests.remove(channel), self.0.streams.remove(channel)];
        removed.contains(&true)
    }

    /// The same router with an owner, such as the handle of the node it belongs to. Handlers reached through the
    /// returned router find `owner` in their [`Context`].
    #[must_use]
    pub fn owned_by(&self, owner: Arc<dyn Any + Send + Sync>) -> Self {
        Self(Arc::clone(&self.0), Some(owner), Arc::default())
    }

    /// Operators' calls pass, because they may be what tells the node to join. Only a header marks them, and they share a
    /// lane with other requests, so each call is held by itself.
    fn is_held(&self, context: &Context) -> bool {
        self.2.client_hold.is_on() && context.is_client() && context.headers().get(ADMIN_HEADER).is_none()
    }

    /// What this node's handlers and callers are doing. Waiters read it to tell whether they may be in a deadlock.
    pub(crate) fn activity(&self) -> &Activity {
        &self.2
    }

    pub(crate) fn handles_messages(&self) -> bool {
        !self.0.messages.is_empty()
    }

    pub(crate) fn read_budget(&self) -> &ReadBudget {
        &self.0.read_budget
    }

    /// The longest frame that is read: the longest body, with room for the fields and headers of any version.
    fn frame_len_max(&self) -> usize {
        self.0.read_budget.limits.message_len_max + wire::HEAD_LEN_MAX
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
        add(match error {
            HandlerError::Failed(_) => &counters.failures,
            HandlerError::Overloaded(_) => &counters.overloaded,
            HandlerError::Rejected(_) | HandlerError::Mismatch(_) | HandlerError::TooLarge(_) => &counters.refused,
        });
    }

    fn context(&self, link: &Link, channel: Channel, headers: Headers, deadline: Option<Instant>) -> Context {
        Context::new((link.node(), Origin::Link(link.clone())), channel, headers, deadline, &self.1)
    }

    pub(crate) fn context_for_self(
        &self,
        (own, winding_down): (&NodeId, &CancellationToken),
        channel: Channel,
        headers: Headers,
        deadline: Option<Instant>,
    ) -> Context {
        Context::new((own, Origin::Own(winding_down.clone())), channel, headers, deadline, &self.1)
    }

    fn note_panic(&self, context: &Context, panicked: &str) {
        add(&self.0.counters.panics);
        tracing::error!(peer = %context.node(), channel = %context.channel(), %panicked, "a handler panicked");
    }

    fn is_too_long(&self, body: &Bytes) -> bool {
        body.len() > self.0.read_budget.limits.message_len_max
    }

    /// Refuses a stream whose purpose only later versions know.
    fn refuse_unknown(&self, stream: LinkStream) {
        add(&self.0.counters.unknown);
        stream.end(CloseCode::UNSUPPORTED);
    }

    /// Runs a handler in isolation: if it panics, the result is `Err` with the panic's message. It makes `context` the
    /// task's current one, and reports the time of each poll to `placement`. Streams have no placement.
    async fn run_handler<T>(
        &self,
        context: &Context,
        work: Work,
        placement: Option<&Placement>,
        handler: impl Future<Output = T>,
    ) -> Result<T, String> {
        let mut longest_poll = Duration::ZERO;
        let note_held = |held: Duration| {
            longest_poll = longest_poll.max(held);
            if let Some(placement) = placement {
                placement.note_poll(held);
            }
            if held < panics::POLL_TIME_MAX {
                return;
            }
            add(&self.0.counters.blocked);
            let (peer, channel) = (context.node(), context.channel());
            self.0.blocked_log.log(|held_back| {
                tracing::warn!(%peer, %channel, ?held, held_back, "a handler blocked its thread, delaying other tasks");
            });
        };
        // Dropping this guard cancels the context's token, also if the handler is dropped before it has returned.
        let _ending = context.begin(work);
        let Activity { answering, handling, .. } = self.activity();
        let _running = if work == Work::Request { answering } else { handling }.raise(1);
        // Log lines of the handler carry the request's trace id.
        let span = context.trace().map_or_else(tracing::Span::none, |trace| {
            let (peer, channel) = (context.node(), context.channel());
            let trace_id = format_args!("{:032x}", trace.trace_id);
            tracing::info_span!("handle", %peer, %channel, %trace_id)
        });
        let handled =
            panics::catch_panics(spans::follow(context.clone().run(handler), span, context.headers()), note_held).await;
        if let Some(placement) = placement {
            placement.note_return(longest_poll);
        }
        handled
    }

    /// Counts and logs a breach of the protocol. The caller ends the stream.
    fn note_violation(&self, link: &Link, what: &dyn fmt::Display) {
        add(&self.0.counters.violations);
        let emit = |held_back| {
            tracing::warn!(peer = %link.node(), %what, held_back, "a peer sent something that is not understood");
        };
        self.0.violation_log.log(emit);
    }
}

/// The detail for a message that was not taken. The reason is cut to 1 KiB.
fn refusal(code: CloseCode, reason: &str) -> Detail {
    Some(Box::new((code, wire::keyed::reason(reason), None)))
}

fn after_ms(since: Instant, deadline_ms: u32) -> Instant {
    after(since, Duration::from_millis(u64::from(deadline_ms)))
}
