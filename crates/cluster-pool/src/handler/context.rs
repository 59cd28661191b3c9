//! What a handler knows besides the message itself: the sender, the deadline and the headers.

// The router makes a context for each message, request or stream, whether from a link or from its own node. It calls
// `Context::begin`, and runs the handler with the context as a task-local. Code that sends reads it through the
// functions at the end of this file, which must also work outside any handler.

mod for_tests;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cluster_transport::CloseCode;
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::flow::finisher::OVERTIME_MAX;
use crate::flow::handler_lock::HandlerGuard;
use crate::link::Link;
use crate::message::{Channel, Checksum, Headers, TRACE, TraceParent, spans};

tokio::task_local! {
    static CURRENT: Context;
}

/// The value that `Router::owned_by` was given, which handlers get from [`Context::owner`].
pub(crate) type Owner = Option<Arc<dyn Any + Send + Sync>>;

/// What a handler knows about the message, request or stream it was given. Cheap to clone; clones share everything.
///
/// Calls that the handler makes pick the context up by themselves. They belong to the same trace, and have no later
/// deadline than the handler itself, which for a request is 30 s after its caller's.
#[derive(Clone)]
pub struct Context(Arc<Inner>);

/// Where a message, request or stream came from.
#[derive(Clone)]
pub(crate) enum Origin {
    Link(Link),
    /// From this node itself. The token is cancelled when open streams are to end soon.
    Own(CancellationToken),
}

/// What a handler was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Message,
    Request,
    Stream,
}

/// How the handler of a streaming call has ended.
#[derive(Debug)]
pub(crate) enum CallEnd {
    /// With this code as its outcome.
    Returned(CloseCode),
    /// With this message.
    Panicked(String),
    /// Its caller has gone, or its deadline has passed.
    Cancelled,
}

struct Inner {
    /// Set when the handler begins.
    work: OnceLock<Work>,
    node: NodeId,
    from: Origin,
    channel: Channel,
    headers: Headers,
    /// The checksum of a typed request, or 0. Handlers take and return bare bytes, so it travels here.
    request_checksum: AtomicU64,
    /// The same for its reply.
    reply_checksum: AtomicU64,
    deadline: Option<Instant>,
    /// Whether the calls that the handler makes inherit no deadline at all.
    is_detached: AtomicBool,
    /// Whether a request's handler has begun, and goes on without its caller. It is set while `end` is locked.
    outlives_caller: AtomicBool,
    /// Whether a request's caller has gone. The token does not say that, because the handler can cancel it too.
    is_abandoned: AtomicBool,
    /// Notified once, when that is set.
    abandoned: Notify,
    /// Whether its message counts against the node's queue to itself. If so, it must not wait for room in that queue.
    is_self_queued: AtomicBool,
    /// Set if it holds the lock that makes the node's own messages run one at a time.
    guard: OnceLock<Weak<HandlerGuard>>,
    /// A stream's handler returns nothing, so this travels here, for the router to count it.
    call_end: OnceLock<Box<CallEnd>>,
    owner: Owner,
    /// Set to `Over` when the `HandlerScope` is dropped, or the caller goes. The token is made only if the handler asks for it.
    end: Mutex<End>,
}

/// Whether the handler is still wanted, and the token to cancel once it is not.
enum End {
    NotYet(Option<CancellationToken>),
    Over,
}

impl Context {
    pub(crate) fn new(
        (node, from): (&NodeId, Origin),
        channel: Channel,
        headers: Headers,
        deadline: Option<Instant>,
        owner: &Owner,
    ) -> Self {
        let (node, owner, end) = (node.clone(), owner.clone(), Mutex::new(End::NotYet(None)));
        let is_detached = AtomicBool::new(false);
        Self(Arc::new(Inner {
            work: OnceLock::new(),
            node,
            from,
            channel,
            headers,
            request_checksum: AtomicU64::new(0),
            reply_checksum: AtomicU64::new(0),
            deadline,
            is_detached,
            outlives_caller: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            abandoned: Notify::new(),
            is_self_queued: AtomicBool::new(false),
            guard: OnceLock::new(),
            call_end: OnceLock::new(),
            owner,
            end,
        }))
    }

    /// Makes the context of a message that of the next one from the same sender, unless its handler has kept a clone.
    /// Returns the headers in that case.
    pub(crate) fn renew(&mut self, channel: Channel, headers: Headers) -> Result<(), Headers> {
        let Some(inner) = Arc::get_mut(&mut self.0) else { return Err(headers) };
        // Each field is named, so that a new one is not forgotten here.
        let Inner {
            work: _,
            node: _,
            from: _,
            deadline: _,
            owner: _,
            abandoned: _,
            is_abandoned: _,
            outlives_caller: _,
            reply_checksum: _,
            call_end: _,
            channel: own_channel,
            headers: own_headers,
            request_checksum,
            is_detached,
            is_self_queued,
            guard,
            end,
        } = inner;
        *own_channel = channel;
        *own_headers = headers;
        *request_checksum.get_mut() = 0;
        *is_detached.get_mut() = false;
        *is_self_queued.get_mut() = false;
        *guard = OnceLock::new();
        *end = Mutex::new(End::NotYet(None));
        Ok(())
    }

    /// The sender, by its certificate.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.0.node
    }

    /// Whether the sender is a client, which is possible only on a channel that is
    /// [open to clients](crate::Router::open_to_clients). A client may have the same [name](Self::node) as a member.
    #[must_use]
    pub fn is_client(&self) -> bool {
        self.link().is_some_and(|link| link.remote().client)
    }

    /// The link it came on, or `None` if the node sent it to itself.
    #[must_use]
    pub fn link(&self) -> Option<&Link> {
        match &self.0.from {
            Origin::Link(link) => Some(link),
            Origin::Own(_) => None,
        }
    }

    /// The channel it was sent to.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.0.channel
    }

    /// The headers it came with.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.0.headers
    }

    /// When the caller stops waiting. `None` for a message, which has no waiting caller, and for a stream without a
    /// deadline.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.0.deadline
    }

    /// How much longer the caller waits.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        self.0.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// The trace it belongs to, from its `traceparent` header. `None` if there is no such header or it is invalid.
    #[must_use]
    pub fn trace(&self) -> Option<TraceParent> {
        self.0.headers.trace().ok().flatten()
    }

    /// Cancelled when the caller has gone, and at the latest when the handler has returned or is dropped. A long poll
    /// can wait for it, and so can tasks that the handler has spawned.
    ///
    /// A request's caller has gone at its deadline. Without an order key, it has also gone when it drops the call or
    /// the link ends. With a key, it has if it drops a call that has
    /// [`with_cancel_on_drop`](crate::Request::with_cancel_on_drop).
    ///
    /// To name its type, depend on `tokio-util`.
    #[must_use]
    pub fn cancellation(&self) -> CancellationToken {
        match &mut *self.0.end.lock() {
            End::NotYet(token) => token.get_or_insert_default().clone(),
            End::Over => {
                let over = CancellationToken::new();
                over.cancel();
                over
            }
        }
    }

    /// Waits until the link is about to end, as in a shutdown. That may be the caller's shutdown too. A handler with an
    /// endless stream should end it then: with an error if its result is unfinished, because `Ok` says that it is whole.
    /// Streams that are still open when the shutdown's time is up are aborted.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn winding_down(&self) {
        match &self.0.from {
            Origin::Link(link) => link.winding_down().await,
            Origin::Own(winding_down) => winding_down.cancelled().await,
        }
    }

    /// The value that the [router was given](crate::Router::owned_by) for its handlers, if it is a `T`.
    #[must_use]
    pub fn owner<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.0.owner.clone()?.downcast().ok()
    }

    /// The context of the handler that is running here. `None` outside a handler, and in tasks that a handler has
    /// spawned without [`run`](Self::run).
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs a future as part of the handler: for spawned tasks that belong to the same request.
    pub async fn run<F: Future>(self, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }

    fn inherited_deadline(&self) -> Option<Instant> {
        let deadline = self.0.deadline.filter(|_| !self.0.is_detached.load(Ordering::Relaxed))?;
        Some(if self.outlives_caller() { deadline + OVERTIME_MAX } else { deadline })
    }

    /// Lets a request's handler begin, unless its caller has gone. This and [`abandon`](Self::abandon) take one lock, so
    /// either the handler never begins, or whoever abandons it sees that it `outlives_caller`.
    pub(crate) fn admit_request(&self, outlives_caller: bool) -> bool {
        let end = self.0.end.lock();
        let is_wanted = matches!(*end, End::NotYet(_));
        self.0.outlives_caller.store(is_wanted && outlives_caller, Ordering::Relaxed);
        is_wanted
    }

    pub(crate) fn outlives_caller(&self) -> bool {
        self.0.outlives_caller.load(Ordering::Relaxed)
    }

    /// Notes that a request's caller has gone.
    pub(crate) fn abandon(&self) {
        self.0.is_abandoned.store(true, Ordering::Release);
        self.cancel();
        self.0.abandoned.notify_one();
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.0.is_abandoned.load(Ordering::Acquire)
    }

    /// Waits until the caller has gone. Only the future that runs the handler may call this.
    pub(crate) async fn abandoned(&self) {
        self.0.abandoned.notified().await;
    }

    fn cancel(&self) {
        let end = std::mem::replace(&mut *self.0.end.lock(), End::Over);
        if let End::NotYet(Some(token)) = end {
            token.cancel();
        }
    }

    /// Marks the handler as one that the node's queue to itself waits for. What it sends to that queue must then not
    /// wait for room, which would be a deadlock.
    pub(crate) fn note_self_queued(&self) {
        self.0.is_self_queued.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_self_queued(&self) -> bool {
        self.0.is_self_queued.load(Ordering::Relaxed)
    }

    /// Records the guard under which the handler of a message from its own node runs. If the handler awaits another
    /// such message, it lends that guard; see `flow::handler_lock`. The reference is weak, so that a clone of the
    /// context does not keep the lock.
    pub(crate) fn note_lock(&self, guard: &Arc<HandlerGuard>) {
        self.0.guard.get_or_init(|| Arc::downgrade(guard));
    }

    /// Records the checksum that its request came with.
    pub(crate) fn with_request_checksum(self, checksum: Option<Checksum>) -> Self {
        self.0.request_checksum.store(checksum.map_or(0, Checksum::raw), Ordering::Relaxed);
        self
    }

    /// Records the checksum of the reply that the handler is about to return.
    #[inline]
    pub(crate) fn note_reply_checksum(&self, checksum: Option<Checksum>) {
        self.0.reply_checksum.store(checksum.map_or(0, Checksum::raw), Ordering::Relaxed);
    }

    pub(crate) fn reply_checksum(&self) -> Option<Checksum> {
        Checksum::from_raw(self.0.reply_checksum.load(Ordering::Relaxed))
    }

    pub(crate) fn note_call_end(&self, end: CallEnd) {
        self.0.call_end.get_or_init(|| Box::new(end));
    }

    pub(crate) fn call_end(&self) -> Option<&CallEnd> {
        self.0.call_end.get().map(|end| &**end)
    }

    /// Marks the handler as begun, and as over when the result is dropped.
    pub(crate) fn begin(&self, work: Work) -> HandlerScope {
        self.0.work.get_or_init(|| work);
        HandlerScope(self.clone())
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { node, channel, headers, .. } = &*self.0;
        f.debug_struct("Context")
            .field("node", node)
            .field("channel", channel)
            .field("headers", headers)
            .field("time_left", &self.time_left())
            .finish_non_exhaustive()
    }
}

/// When this is dropped, the handler is no longer wanted.
pub(crate) struct HandlerScope(Context);

impl Drop for HandlerScope {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// What the handler that runs here was given. A task that it has spawned gets `None`, except inside [`Context::run`].
///
/// Peers use this to avoid deadlocks. For that, the handler of a stream counts as no handler.
pub(crate) fn current_work() -> Option<Work> {
    CURRENT.try_with(|context| context.0.work.get().copied()).ok().flatten()
}

/// The lock that the current handler holds, if it has a message without a key from its own node.
pub(crate) fn current_lock() -> Option<Weak<HandlerGuard>> {
    CURRENT.try_with(|context| context.0.guard.get().cloned()).ok().flatten()
}

/// The deadline of a request made here: no later than the end of the handler that makes it.
pub(crate) fn inherit_deadline(deadline: Instant) -> Instant {
    inherit_optional_deadline(Some(deadline)).unwrap_or(deadline)
}

/// The deadline that a request gets if it is made here and now.
#[must_use]
pub fn deadline_after(now: Instant, timeout: Duration) -> Instant {
    inherit_deadline(crate::sync::deadline::after(now, timeout))
}

/// The same as [`inherit_deadline`] for a call that needs no deadline.
pub(crate) fn inherit_optional_deadline(deadline: Option<Instant>) -> Option<Instant> {
    let of_handler = CURRENT.try_with(Context::inherited_deadline).ok().flatten();
    deadline.into_iter().chain(of_handler).min()
}

/// Adds the current trace to the headers, unless they name one already: from the entered span, or else from the request
/// being handled. If the headers have no room for it, the trace ends here.
pub(crate) fn inherit_trace(headers: &mut Headers) {
    if headers.get(TRACE[0]).is_some() {
        return;
    }
    let of_handler = |context: &Context| Some((context.trace()?, spans::trace_state(context.headers())));
    let (parent, state) = match (spans::current(), CURRENT.try_with(of_handler).ok().flatten()) {
        // OpenTelemetry drops a state that it cannot parse; other vendors may still want it.
        (Some((span, own)), Some((request, state))) if own.is_empty() && span.trace_id == request.trace_id => {
            (span, state)
        }
        (Some(trace), _) | (None, Some(trace)) => trace,
        (None, None) => return,
    };
    if headers.append(TRACE[0], parent.to_string()).is_ok() && !state.is_empty() {
        // The W3C recommendation allows `tracestate` to be dropped if there is no room for it.
        let _ = headers.append(TRACE[1], state);
    }
}

/// What sibling crates need of [`Context`].
pub trait ContextInternals {
    /// Stops passing the deadline on to the handler's own calls, for a handler that outlives its caller.
    fn detach_deadline(&self);

    /// The checksum that its request came with.
    #[must_use]
    fn request_checksum(&self) -> Option<Checksum>;
}

impl ContextInternals for Context {
    fn detach_deadline(&self) {
        self.0.is_detached.store(true, Ordering::Relaxed);
    }

    #[inline]
    fn request_checksum(&self) -> Option<Checksum> {
        Checksum::from_raw(self.0.request_checksum.load(Ordering::Relaxed))
    }
}
