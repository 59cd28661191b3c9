//! A client's connection to one host, and the accounting of the calls on it.
//!
//! Load balancing needs to know which calls are open, and outlier detection how they end. A [`TrackedCall`] reports
//! both to the table of hosts. A plain request is one such call. Within `execute_with_retry`, the whole [`Operation`]
//! is one, however many requests it makes.
//!
//! Both reports are made in `Drop`, so a cancelled future cannot leave a count too high: a connection returns its host
//! to the table, and a tracked call reports its outcome.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::transport::CloseCode;
use cluster_types::NodeId;
use cluster_types::sync::Mutex;
use tokio::time::Instant;

use super::driver::Driver;
use super::health::{CallOutcome, CallStart};
use super::table::{Chosen, HostId};
use crate::flow::read_budget::MESSAGE_LEN_MAX;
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
    /// Whether the latest call waits at this side's limit on streams. It stays set if that wait is cancelled.
    waits_for_stream: Arc<AtomicBool>,
    /// Whether the host's process had already left the followed members when it was chosen. The retry loop
    /// abandons an attempt for a departure only if this is `false`, because such a host was already the last resort.
    pub(super) had_departed: bool,
    /// Set while an operation is judged as one call, and then has the outcome of its last request. Locked to read or
    /// set it.
    operation: Mutex<Option<CallOutcome>>,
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

    /// Sends a request and waits for the reply; see [`Peer::request`](crate::Peer::request).
    ///
    /// # Errors
    /// See [`PeerError`].
    ///
    /// # Cancel safety
    /// Safe: dropping the future cancels the request, and the node is told.
    pub async fn request(
        &self,
        channel: Channel,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, PeerError> {
        self.call(Request::new(channel, body, timeout)).await
    }

    /// Like [`request`](Self::request), with headers or compression.
    ///
    /// # Errors
    /// See [`PeerError`]. A request with an order key is refused, because a client's requests have no order.
    ///
    /// # Cancel safety
    /// As for [`request`](Self::request).
    pub async fn call(&self, request: Request) -> Result<Reply, PeerError> {
        if request.order_key.is_some() {
            let reason = "a client's requests have no order: leave the key out, and await each reply";
            return Err(PeerConfigError { field: "order_key", value: "set".to_owned(), reason }.into());
        }
        let deadline = after(Instant::now(), request.timeout);
        // Inside an operation, the request is no call of its own, and only leaves its outcome for the operation.
        let is_alone = self.operation.lock().is_none();
        let tracked = is_alone.then(|| self.track());
        // This sends the request once, on this link, and does not reconnect. `MESSAGE_LEN_MAX` limits the body and the
        // reply.
        let reply = exchange::exchange(&self.lease, &request, deadline, MESSAGE_LEN_MAX).await;
        let outcome = reply.as_ref().map_or_else(CallOutcome::of_error, |_| CallOutcome::Succeeded);
        match tracked {
            Some(tracked) => tracked.finish(outcome),
            None => self.note_outcome(outcome),
        }
        reply
    }

    /// Lets a call over a [stream](Self::open_stream) count towards the host's load and health. Requests do so by
    /// themselves, and so does an operation of [`execute_with_retry`](super::ConnectionManager::execute_with_retry).
    pub fn track(&self) -> TrackedCall {
        self.waits_for_stream.store(false, Ordering::Relaxed);
        let mut tracked = TrackedCall::begin(Arc::clone(&self.driver), self.host);
        tracked.waits_for_stream = Some(Arc::clone(&self.waits_for_stream));
        tracked
    }

    /// Until the result is dropped, all that happens on this connection counts as one call. Operations do not nest:
    /// each attempt has a connection of its own.
    pub(super) fn begin_operation(&self) -> Operation<'_> {
        *self.operation.lock() = Some(CallOutcome::Succeeded);
        Operation { connection: self, tracked: self.track() }
    }

    /// Says how a call over a [stream](Self::open_stream) has ended, inside an operation of
    /// [`execute_with_retry`](super::ConnectionManager::execute_with_retry). If the operation fails, its host is judged
    /// by this.
    pub fn note_outcome(&self, outcome: CallOutcome) {
        if let Some(last) = &mut *self.operation.lock() {
            *last = outcome;
        }
    }

    /// Opens a stream to the handler of a channel; see [`Peer::open_stream_with`](crate::Peer::open_stream_with).
    /// `timeout` limits the opening, and `ends` is the deadline of the whole stream. The stream counts as a call on its
    /// host only if it is [tracked](Self::track). A call that ends while it waits for one of the connection's 100
    /// streams does not count against the host.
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
        let must_wait = self.lease.is_at_stream_limit();
        self.waits_for_stream.store(must_wait, Ordering::Relaxed);
        let opened = StreamRequest::new(channel, headers, ends, timeout).open(&self.lease).await;
        self.waits_for_stream.store(false, Ordering::Relaxed);
        if must_wait && let Err(error) = &opened {
            self.note_outcome(CallOutcome::of_error(error));
        }
        opened
    }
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
    /// The host's state when the call began. `None` if the host had left the table, so that nothing is reported.
    start: Option<CallStart>,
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
        let (driver, host) = (Arc::clone(&self.driver), self.host);
        self.finish(CallOutcome::Inconclusive);
        move || Self::begin(driver, host).finish(CallOutcome::Succeeded)
    }

    fn begin(driver: Arc<Driver>, host: HostId) -> Self {
        let start = driver.update(|table, now| table.begin_call(now, host));
        Self { driver, host, start, waits_for_stream: None, outcome: CallOutcome::Abandoned }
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
    tracked: TrackedCall,
}

impl Operation<'_> {
    /// Reports how the operation has ended. The retry loop passes `Succeeded`, `Failed`, or `Inconclusive` for the
    /// caller's own fault. If neither the operation nor its last request has succeeded, the request's outcome is
    /// reported instead, because it tells a timeout or a lost link from an error.
    pub(super) fn finish(mut self, outcome: CallOutcome) {
        let has_failed = |last: &CallOutcome| outcome != CallOutcome::Succeeded && *last != CallOutcome::Succeeded;
        self.tracked.outcome = self.connection.operation.lock().filter(has_failed).unwrap_or(outcome);
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        *self.connection.operation.lock() = None;
    }
}

impl CallOutcome {
    /// What the failure of a request, or of opening a stream, shows about the host.
    #[must_use]
    pub const fn of_error(error: &PeerError) -> Self {
        match error {
            PeerError::Timeout { timeout, .. } => Self::TimedOut(*timeout),
            PeerError::LinkLost { .. } | PeerError::Unwritten { .. } => Self::LinkLost,
            // A host that shuts down is not at fault, and the end of its link will steer the calls away.
            PeerError::Refused { code: CloseCode::DRAINING, .. } => Self::Inconclusive,
            PeerError::Refused { .. } | PeerError::HandlerFailed { .. } | PeerError::Malformed { .. } => Self::Failed,
            // The rest arise on this side or from a limit on length, such as `TooLong`, `ReplyTooLong` and `Busy`.
            _ => Self::Inconclusive,
        }
    }
}
