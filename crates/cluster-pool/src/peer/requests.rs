//! A peer's requests and streams. They run in the caller's task, on the current link; if there is none, the driver is
//! asked for one.
//!
//! This file has the public methods, and the wait for a link. `call` takes one request through admission, retries and
//! metrics. `exchange` sends it on one link and reads the answer, and `streams` opens a stream on one link. Clients use
//! those two as well.
//!
//! The receiver drops the handler of a stream at its deadline. On this side, only a streaming call watches that time.
#![deny(clippy::cast_possible_truncation)]

mod call;
pub(crate) mod exchange;
pub(crate) mod streams;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{LinkClass, RecvHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::Peer;
use super::error::PeerError;
use super::lifecycle::PeerState;
use super::shared::Shared;
use crate::link::LinkStream;
use crate::message::{Channel, Headers, Request, StreamOptions};
use crate::pool::Lease;
use crate::sync::any_executor::anywhere;
use call::Call;
use exchange::Reply;
use streams::StreamRequest;

impl Peer {
    /// Sends a request and waits for the reply. `timeout` covers everything: the wait for a link, for admission among
    /// the requests in flight, and for the reply.
    ///
    /// After a long outage it can fail at once with [`PeerError::BreakerOpen`], whatever the timeout, even if the node
    /// is back. Wait for that error's `retry_in`, or call [`note_alive`](Self::note_alive).
    ///
    /// # Errors
    /// See [`PeerError`]; its [`fate`](PeerError::fate) says whether the other side may have handled it.
    ///
    /// # Cancel safety
    /// Safe: the other side is told, and does not begin the request any more. A handler that has begun
    /// [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn request(
        &self,
        channel: Channel,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, PeerError> {
        self.call(Request::new(channel, body, timeout)).await
    }

    /// Like [`request`](Self::request), with headers. Inside a handler, the request ends no later than that handler
    /// must, and belongs to the same trace: see [`Context`](crate::Context).
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    ///
    /// # Cancel safety
    /// As for [`request`](Self::request), except that a request with an order key is not cancelled once it is queued,
    /// unless it [asks for that](Request::with_cancel_on_drop).
    pub async fn call(&self, request: Request) -> Result<Reply, PeerError> {
        self.call_with_permit(request, None).await
    }

    /// The semaphore of `requests_max`. A tower service takes a permit in `poll_ready`, for `call_with_permit`.
    pub(crate) fn request_permits(&self) -> Arc<Semaphore> {
        self.shared().admission.semaphore()
    }

    /// Like [`call`](Self::call). A `permit` replaces the wait for `requests_max`, and is held until the request ends.
    pub(crate) async fn call_with_permit(
        &self,
        mut request: Request,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Reply, PeerError> {
        anywhere(pin!(async {
            let call = Call::begin(self, request.channel, request.timeout)?;
            call.check_len(&request.body)?;
            request.headers.check().map_err(|too_long| too_long.error(self.node()))?;
            // The rarer paths are boxed, so that the future of an ordinary request stays small.
            if let Some(key) = request.order_key {
                return Box::pin(call.send_keyed(request, key, permit)).await;
            }
            let len = request.body.len() + request.headers.size();
            let admitted = match self.shared().admission.at_once(request.channel, len) {
                Some(admitted) => admitted,
                None => Box::pin(call.admit(permit, || len)).await?,
            };
            call.send(&mut request, admitted).await
        }))
        .await
    }

    /// Opens a stream to the handler of a channel on the other side. No outcome is reported for it. It shares the link
    /// with messages and requests, which take precedence, and its flow-control window is
    /// [`QuicConfig::stream_window`](crate::QuicConfig::stream_window): for large transfers and long paths
    /// [`open_bulk`](Self::open_bulk) is faster.
    ///
    /// `options` is the longest wait for a link, or [`StreamOptions`] with headers and more.
    ///
    /// # Errors
    /// There was no link in time, or the link ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_stream(
        &self,
        channel: Channel,
        options: impl Into<StreamOptions>,
    ) -> Result<LinkStream, PeerError> {
        let StreamOptions { timeout, headers, deadline, is_bulk } = options.into();
        let request = StreamRequest::new(channel, headers, deadline, timeout).map_err(|e| e.error(self.node()))?;
        if is_bulk {
            // Boxed, so that the futures of the many other streams stay small.
            return anywhere(Box::pin(self.open_dedicated(&request, timeout)).as_mut()).await;
        }
        anywhere(pin!(self.open_shared(&request, timeout))).await
    }

    async fn open_shared(&self, request: &StreamRequest, timeout: Duration) -> Result<LinkStream, PeerError> {
        loop {
            let lease = self.wait_for_link(request.deadline(), timeout).await?;
            match request.open(&lease).await {
                // The link began to end, and nothing was sent: take or dial another one.
                Err(PeerError::Unwritten { .. }) if lease.is_winding_down() => {}
                outcome => return outcome,
            }
        }
    }

    /// Opens a stream with a connection of its own, for a large transfer such as a snapshot, a backup or a shard that
    /// moves. It delays nothing else, and its flow-control window is
    /// [`QuicConfig::bulk_window`](crate::QuicConfig::bulk_window), which is enough to fill long paths. Dialling the
    /// connection takes about two round trips. It is closed when both halves are dropped and the other side has read
    /// everything. If either side has no room for it
    /// ([`PoolConfig::max_bulk_per_peer`](crate::PoolConfig::max_bulk_per_peer)), the stream shares the link like any
    /// other.
    ///
    /// # Errors
    /// There was no link within `timeout`, or the link ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_bulk(&self, channel: Channel, timeout: Duration) -> Result<LinkStream, PeerError> {
        self.open_stream(channel, StreamOptions::new(timeout).bulk()).await
    }

    /// Opens the stream on a link of its own, or on the shared one if no other can be had.
    async fn open_dedicated(&self, request: &StreamRequest, timeout: Duration) -> Result<LinkStream, PeerError> {
        let deadline = request.deadline();
        // Wait for the shared link first: its back-off and breaker then protect an unreachable peer from these dials,
        // too.
        let shared_link = self.wait_for_link(deadline, timeout).await?;
        let (pool, node, addr) = (&self.shared().pool, self.node(), self.addr());
        match tokio::time::timeout_at(deadline, pool.open_bulk(node, addr)).await {
            Ok(Ok(own)) => {
                drop(shared_link);
                request.open_bulk(own).await
            }
            Ok(Err(error)) => {
                cluster_sites::reachable!(crate::sites::BULK_SHARES);
                tracing::debug!(peer = %node, %error, "a large transfer shares the link");
                drop(shared_link);
                self.open_shared(request, timeout).await
            }
            Err(_elapsed) => {
                let last = "the connection for a large transfer was not ready in time".to_owned();
                Err(PeerError::NotConnected { node: node.clone(), timeout, last })
            }
        }
    }

    /// A link to the peer: the current one, or else one from the driver. It never returns a link that is known to be
    /// dead or winding down, so a caller that asks again gets another. `timeout` only goes into the error.
    pub(super) async fn wait_for_link(&self, deadline: Instant, timeout: Duration) -> Result<Lease, PeerError> {
        let shared = self.shared();
        let there = || shared.pool.lease(&shared.node);
        if self.is_closed() {
            return Err(PeerError::Closed { node: shared.node.clone() });
        }
        if let Some(lease) = there() {
            return Ok(lease);
        }
        let _caller = Caller::new(shared);
        let mut status = shared.status.reader();
        loop {
            if let Some(lease) = there() {
                return Ok(lease);
            }
            match status.latest() {
                PeerState::Closed => return Err(PeerError::Closed { node: shared.node.clone() }),
                PeerState::BreakerOpen => return Err(self.breaker_open()),
                _ => {}
            }
            let not_connected =
                |last: &str| Err(PeerError::NotConnected { node: shared.node.clone(), timeout, last: last.to_owned() });
            // A pool drains in two phases, and `is_draining` holds in both. In the first, running handlers may still
            // dial, but the node no longer follows membership, so a caller gives up once a dial has failed. In the
            // second, `may_dial` is false.
            if !shared.pool.may_dial() || shared.pool.is_draining() && status.latest() == PeerState::BackingOff {
                return not_connected("this node is shutting down");
            }
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline) => {
                    let state = shared.state.lock();
                    return not_connected(state.lifecycle.last_error().unwrap_or("the first attempt to connect has not ended"));
                }
                // The status and the pool live as long as this handle, so a change always wakes it.
                _ = status.changed() => {}
                _ = shared.pool.link_to(LinkClass::Data, &shared.node) => {}
            }
        }
    }

    pub(super) fn breaker_open(&self) -> PeerError {
        let (shared, now) = (self.shared(), self.shared().now());
        let state = shared.state.lock();
        PeerError::BreakerOpen {
            node: shared.node.clone(),
            retry_in: state.lifecycle.retry_at().unwrap_or(now).since(now),
            failures: state.lifecycle.failures(),
            last: state.lifecycle.last_error().unwrap_or_default().to_owned(),
        }
    }
}

/// Like `call`, but the request is made only once it is the next to be admitted: callers that wait
/// behind it hold no body. It must be for `channel`, and have neither headers nor an order key.
///
/// # Errors
/// That of `encode`, or as for `request`.
///
/// # Cancel safety
/// As for `request`.
pub async fn request_lazily<E: From<PeerError>>(
    peer: &Peer,
    channel: Channel,
    encode: impl Fn() -> Result<Request, E>,
    timeout: Duration,
) -> Result<Reply, E> {
    anywhere(pin!(async {
        let call = Call::begin(peer, channel, timeout)?;
        // `at_once` would need the length now. `admit` may call `len` twice, and the first call makes the request.
        let mut made = None;
        let len = || made.get_or_insert_with(&encode).as_ref().map_or(0, |request| request.body.len());
        let admitted = call.admit(None, len).await?;
        let mut request = made.unwrap_or_else(&encode)?;
        call.check_len(&request.body)?;
        Ok(call.send(&mut request, admitted).await?)
    }))
    .await
}

/// Counts a caller that waits for a link, which makes the driver dial.
struct Caller<'a>(&'a Shared);

impl<'a> Caller<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.state.lock().callers += 1;
        shared.wake.notify_one();
        Self(shared)
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.0.state.lock().callers -= 1;
    }
}

/// What sibling crates need of [`Peer`].
pub trait PeerInternals {
    /// Begins a stream whose whole input is known, at the cost of a request, and returns what its handler writes. The
    /// handler must flush what is to leave before it finishes. `input` is called only if there is a link.
    ///
    /// `None` means that nothing was sent: the input is long, there is no link yet, or the peer is too old. The caller
    /// then needs `open_stream`, as it does after the codes `UNSUPPORTED` and `DRAINING`.
    #[must_use]
    fn stream_on_lane(
        &self,
        channel: Channel,
        headers: Headers,
        ends: Option<Instant>,
        input: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Box<dyn RecvHalf>>;

    /// Notes whether the application has this peer, and so could call `receive`. If not, and the router has handlers
    /// for messages, the messages in the inbox wait only a second for a first `receive`. After a call with `true`,
    /// further calls change nothing.
    fn set_claimed(&self, is_claimed: bool);
}

impl PeerInternals for Peer {
    fn stream_on_lane(
        &self,
        channel: Channel,
        headers: Headers,
        ends: Option<Instant>,
        input: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Box<dyn RecvHalf>> {
        if self.is_closed() {
            return None;
        }
        let shared = self.shared();
        let lease = shared.pool.lease(&shared.node)?;
        let input = input()?;
        StreamRequest::new(channel, headers, ends, Duration::ZERO).ok()?.begin_on_lane(&lease, input)
    }

    fn set_claimed(&self, is_claimed: bool) {
        self.shared().inbox.set_claimed(is_claimed);
    }
}
