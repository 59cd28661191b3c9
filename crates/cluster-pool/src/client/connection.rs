//! A client's connection to one host, and the accounting of the calls on it.
//!
//! Load balancing needs to know which calls are open, and outlier detection how they end. A [`TrackedCall`] reports
//! both to the table of hosts. A plain request is one such call. Within `execute_with_retry`, the whole [`Operation`]
//! is one, however many requests it makes.
//!
//! Both reports are made in `Drop`, so a cancelled future cannot leave a count too high: a connection returns its host
//! to the table, and a tracked call reports its outcome.

pub(crate) mod late_outcome;

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::CloseCode;
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use super::driver::Driver;
use super::further_links::FurtherLinks;
use super::health::CallOutcome;
use super::table::{Aim, Chosen, HostId, OpenCall};
use crate::flow::read_budget::MESSAGE_LEN_MAX;
use crate::handler::context::inherit_trace;
use crate::link::LinkStream;
use crate::message::{Channel, Headers, Request};
use crate::peer::requests::exchange;
use crate::peer::requests::streams::StreamRequest;
use crate::peer::{PeerConfigError, PeerError, Reply};
use crate::pool::Lease;
use crate::sync::deadline::after;

/// A connection to one node, in use until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it gives the connection back"]
pub struct ManagedConnection {
    lease: Lease,
    addr: SocketAddr,
    driver: Arc<Driver>,
    pub(super) host: HostId,
    aim: Aim,
    /// Whether the latest call waits at this side's limit on streams. It stays set if that wait is cancelled.
    waits_for_stream: Arc<AtomicBool>,
    /// Whether the host's process had already left the followed members when it was chosen. The retry loop
    /// abandons an attempt for a departure only if this is `false`, because such a host was already the last resort.
    pub(super) had_departed: bool,
    /// Set while an operation is judged as one call. Locked to read or set it.
    operation: Mutex<Option<OperationState>>,
}

#[derive(Debug)]
struct OperationState {
    /// `None` once the operation has taken it, to report the outcome itself.
    tracked: Option<TrackedCall>,
    /// The outcome of its last request.
    last: CallOutcome,
    /// When the retry loop cancels it.
    deadline: Option<Instant>,
}

impl ManagedConnection {
    pub(super) fn new(lease: Lease, chosen: &Chosen, driver: Arc<Driver>) -> Self {
        if chosen.is_reused {
            // This only counts for the pool's statistics.
            lease.note_reused();
        }
        Self {
            lease,
            addr: chosen.addr,
            driver,
            host: chosen.host,
            aim: chosen.aim,
            waits_for_stream: Arc::default(),
            had_departed: chosen.had_departed,
            operation: Mutex::new(None),
        }
    }

    /// The node on the other side.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        self.lease.node()
    }

    /// The address that was dialled.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sends a request and waits for the reply; see [`Peer::request`](crate::Peer::request). Inside a handler, the
    /// request continues that handler's trace. Unlike a member's request, it does not inherit the deadline: pass
    /// [`Context::time_left`](crate::Context::time_left) as the timeout for that.
    ///
    /// # Errors
    /// See [`PeerError`].
    ///
    /// # Cancel safety
    /// Safe: the node is told. A handler that has begun [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn request(
        &self,
        channel: Channel,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, PeerError> {
        self.call(Request::new(channel, body, timeout)).await
    }

    /// Like [`request`](Self::request), with headers or compression. This sends a typed request with headers, and
    /// retries it as `ask` does:
    ///
    /// ```
    /// use cluster_pool::client::{Retry, RetryError};
    /// use cluster_pool::{CallError, ConnectionManager, Headers, Request, TypedRequest};
    /// use std::time::Duration;
    ///
    /// async fn ask_with<R: TypedRequest>(
    ///     client: &ConnectionManager,
    ///     headers: &Headers,
    ///     asked: &R,
    /// ) -> Result<R::Reply, RetryError<CallError>> {
    ///     let reply = client.execute_with_retry(Retry::WhenUnsent, |node| async move {
    ///         let request = Request::of(asked, Duration::from_secs(1))?.with_headers(headers.clone());
    ///         Ok(node.call(request).await?.read::<R>()?)
    ///     });
    ///     reply.await
    /// }
    /// ```
    ///
    /// # Errors
    /// See [`PeerError`]. A request with an order key is refused, because a client's requests have no order.
    ///
    /// # Cancel safety
    /// As for [`request`](Self::request).
    pub async fn call(&self, mut request: Request) -> Result<Reply, PeerError> {
        if request.order_key.is_some() {
            let reason = "a client's requests have no order: leave the key out, and await each reply";
            return Err(PeerConfigError { field: "order_key", value: "set".to_owned(), reason }.into());
        }
        inherit_trace(&mut request.headers);
        let times_out_at = after(Instant::now(), request.timeout);
        if times_out_at <= Instant::now() {
            // It is never sent, so the host owes no answer.
            self.note_outcome(CallOutcome::Inconclusive);
            return Err(PeerError::Timeout { node: self.node().clone(), timeout: request.timeout });
        }
        // Inside an operation, the request is no call of its own, and only leaves its outcome for the operation.
        let (is_alone, deadline) = match &*self.operation.lock() {
            Some(operation) => (false, operation.deadline.map_or(times_out_at, |deadline| deadline.min(times_out_at))),
            None => (true, times_out_at),
        };
        let tracked = is_alone.then(|| self.track());
        let reply = exchange::exchange(&self.lease, &request, deadline, MESSAGE_LEN_MAX).await;
        if deadline < times_out_at && matches!(reply, Err(PeerError::Timeout { .. })) {
            // The call's deadline has ended the request, so the retry loop is about to cancel the operation. The error
            // would claim that the host has been silent for the whole timeout.
            tokio::time::sleep_until(times_out_at).await;
        }
        if reply.as_ref().is_err_and(|error| error.is_unsupported() || error.is_mismatch()) {
            self.note_unserved(Some(request.channel));
        }
        let outcome = reply.as_ref().map_or_else(CallOutcome::of_error, |_| CallOutcome::Succeeded);
        match tracked {
            Some(tracked) => tracked.finish(outcome),
            None => self.note_outcome(outcome),
        }
        reply
    }

    /// The host does not serve a channel, which is `None` if it is not known.
    pub(crate) fn note_unserved(&self, channel: Option<Channel>) {
        self.driver.update(|table, now| table.note_unserved(now, self.host, channel));
    }

    /// Lets a call over a [stream](Self::open_stream) count towards the host's load and health. Requests do so by
    /// themselves, and so does an operation of [`execute_with_retry`](super::ConnectionManager::execute_with_retry).
    pub fn track(&self) -> TrackedCall {
        self.waits_for_stream.store(false, Ordering::Relaxed);
        let mut tracked = TrackedCall::begin(Arc::clone(&self.driver), self.host, self.aim);
        tracked.waits_for_stream = Some(Arc::clone(&self.waits_for_stream));
        tracked
    }

    /// Until the result is dropped, all that happens on this connection counts as one call. Operations do not nest:
    /// each attempt has a connection of its own.
    pub(super) fn begin_operation(&self, deadline: Option<Instant>) -> Operation<'_> {
        let state = OperationState { tracked: Some(self.track()), last: CallOutcome::Succeeded, deadline };
        *self.operation.lock() = Some(state);
        Operation { connection: self, outcome: None }
    }

    /// Says how a call over a [stream](Self::open_stream) has ended, inside an operation of
    /// [`execute_with_retry`](super::ConnectionManager::execute_with_retry). If the operation fails, its host is judged
    /// by this.
    pub fn note_outcome(&self, outcome: CallOutcome) {
        if let Some(operation) = &mut *self.operation.lock() {
            operation.last = outcome;
        }
    }

    /// Opens a stream to the handler of a channel; see [`Peer::open_stream`](crate::Peer::open_stream).
    /// `timeout` limits the opening, and `ends` is the deadline of the whole stream. The stream counts as a call on its
    /// host only if it is [tracked](Self::track). A call that ends while it waits for one of the connection's 100
    /// streams does not count against the host. If the [settings](super::ConnectionConfig::connections_per_host) allow
    /// it, the stream takes a further connection to the same process instead.
    ///
    /// # Errors
    /// See [`PeerError`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_stream(
        &self,
        channel: Channel,
        headers: Headers,
        ends: Option<Instant>,
        timeout: Duration,
    ) -> Result<LinkStream, PeerError> {
        let request = StreamRequest::new(channel, headers, ends, timeout).map_err(|too_long| {
            self.note_outcome(CallOutcome::Inconclusive);
            too_long.error(self.node())
        })?;
        let must_wait = self.lease.is_at_stream_limit();
        self.waits_for_stream.store(must_wait, Ordering::Relaxed);
        let opened = match &self.driver.further_links {
            Some(further) => Box::pin(self.open_on_any_link(further, &request)).await,
            None => request.open(&self.lease).await,
        };
        self.waits_for_stream.store(false, Ordering::Relaxed);
        if must_wait && let Err(error) = &opened {
            self.note_outcome(CallOutcome::of_error(error));
        }
        opened
    }

    async fn open_on_any_link(
        &self,
        further: &Arc<FurtherLinks>,
        request: &StreamRequest,
    ) -> Result<LinkStream, PeerError> {
        if let Some(permit) = self.lease.try_stream_permit() {
            return request.open_with(&self.lease, Some(permit)).await;
        }
        let driver = Arc::clone(&self.driver);
        let spawn = move |task| driver.spawn(task);
        // The wait for the first link is the usual one: it ends at the deadline, and a drain lets the stream begin.
        let (link, permit) = tokio::select! {
            biased;
            opened = request.open(&self.lease) => return opened,
            free = further.free_stream(spawn, &self.lease, self.addr) => free,
        };
        request.open_with(&link, Some(permit)).await
    }
}

/// Like `track`, but inside an operation it takes over that operation's call. The operation's result
/// then says nothing about the host.
pub fn take_tracked_call(connection: &ManagedConnection) -> TrackedCall {
    let taken = connection.operation.lock().as_mut().and_then(|operation| operation.tracked.take());
    taken.unwrap_or_else(|| connection.track())
}

impl Deref for ManagedConnection {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}

impl Drop for ManagedConnection {
    fn drop(&mut self) {
        self.driver.update(|table, now| table.handle_returned(now, self.host));
    }
}

/// A call that counts towards the load of its host. Dropped before it is finished, it was
/// [abandoned](CallOutcome::Abandoned).
#[derive(Debug)]
#[must_use = "dropping it reports that the call was abandoned"]
pub struct TrackedCall {
    driver: Arc<Driver>,
    host: HostId,
    aim: Aim,
    /// The host's state when the call began. `None` if the host had left the table, so that nothing is reported.
    start: Option<OpenCall>,
    /// The flag of its connection, if it has one.
    waits_for_stream: Option<Arc<AtomicBool>>,
    /// What is reported when this is dropped.
    outcome: CallOutcome,
}

impl TrackedCall {
    /// Reports how the call has ended.
    pub fn finish(mut self, outcome: CallOutcome) {
        self.outcome = outcome;
    }

    /// Stops counting a call whose host owes no answer yet, such as a long upload. Call the result if it succeeds in
    /// the end, which restores a host that was avoided.
    pub fn set_aside(self) -> impl FnOnce() + Send + 'static {
        let (driver, host, aim) = (Arc::clone(&self.driver), self.host, self.aim);
        self.finish(CallOutcome::Inconclusive);
        move || Self::begin(driver, host, aim).finish(CallOutcome::Succeeded)
    }

    fn begin(driver: Arc<Driver>, host: HostId, aim: Aim) -> Self {
        let start = driver.update(|table, now| table.begin_call(now, host, aim));
        Self { driver, host, aim, start, waits_for_stream: None, outcome: CallOutcome::Abandoned }
    }
}

impl Drop for TrackedCall {
    fn drop(&mut self) {
        let is_waiting = self.waits_for_stream.as_ref().is_some_and(|waits| waits.load(Ordering::Relaxed));
        if is_waiting && self.outcome == CallOutcome::Abandoned {
            // The host has not seen the call, and so owes no answer.
            self.outcome = CallOutcome::Inconclusive;
        }
        if let Some(start) = self.start {
            self.driver.update(|table, now| table.handle_outcome(now, self.host, start, self.outcome));
        }
    }
}

/// An operation of the application, which may find a reply wrong although its request has succeeded.
pub(super) struct Operation<'a> {
    connection: &'a ManagedConnection,
    /// `None` until it has ended, and so if it is abandoned.
    outcome: Option<CallOutcome>,
}

impl Operation<'_> {
    /// Reports how the operation has ended. The retry loop passes `Succeeded`, `Failed`, or `Inconclusive` for the
    /// caller's own fault. If neither the operation nor its last request has succeeded, the request's outcome is
    /// reported instead, because it tells a timeout or a lost link from an error.
    pub(super) fn finish(mut self, outcome: CallOutcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let state = self.connection.operation.lock().take();
        if let (Some(OperationState { tracked: Some(tracked), last, .. }), Some(outcome)) = (state, self.outcome) {
            let have_both_failed = outcome != CallOutcome::Succeeded && last != CallOutcome::Succeeded;
            tracked.finish(if have_both_failed { last } else { outcome });
        }
    }
}

impl CallOutcome {
    /// What the failure of a request, or of opening a stream, shows about the host.
    #[must_use]
    pub const fn of_error(error: &PeerError) -> Self {
        match error {
            PeerError::Timeout { timeout, .. } if timeout.is_zero() => Self::Inconclusive,
            PeerError::Timeout { timeout, .. } => Self::TimedOut(*timeout),
            PeerError::LinkLost { .. } | PeerError::Unwritten { .. } => Self::LinkLost,
            // A host that shuts down is not at fault, and the end of its link will steer the calls away.
            PeerError::Refused { code: CloseCode::DRAINING, .. } => Self::Inconclusive,
            PeerError::Refused { code: CloseCode::TOO_LARGE, .. } => Self::Inconclusive,
            // A host of another version serves its other channels well.
            PeerError::Refused { code: CloseCode::UNSUPPORTED | CloseCode::MISMATCH, .. } => Self::Inconclusive,
            PeerError::Refused { .. } | PeerError::HandlerFailed { .. } | PeerError::Malformed { .. } => Self::Failed,
            // The rest arise on this side or from a limit on length, such as `TooLong`, `ReplyTooLong` and `Busy`.
            _ => Self::Inconclusive,
        }
    }
}
