//! Requests and streams. They run in the caller's task, on the current link; if there is none, the driver is asked for
//! one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant as Moment;

use super::Peer;
use super::error::PeerError;
use super::exchange::{self, Reply};
use super::lifecycle::PeerState;
use super::shared::Shared;
use crate::context;
use crate::deadline::after;
use crate::link::LinkStream;
use crate::messaging::{Channel, Headers, Request};
use crate::pool::Lease;
use crate::transport::LinkClass;

impl Peer {
    /// Sends a request and waits for the reply. `timeout` covers everything: the wait for a link, for a place among the
    /// requests in flight, and for the reply. If the request times out or the future is dropped, it is cancelled on the
    /// other side, too.
    ///
    /// # Errors
    /// See [`PeerError`]; its [`fate`](PeerError::fate) says whether the other side may have handled it.
    ///
    /// # Cancel safety
    /// Safe: the other side is told. It may have handled the request already.
    pub async fn request(
        &self,
        channel: Channel,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, PeerError> {
        self.call(Request::new(channel, body, timeout)).await
    }

    /// Like [`request`](Self::request), with headers. Inside a handler, the request has no later deadline than the one
    /// being handled, and belongs to the same trace: see [`Context`](crate::Context).
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    ///
    /// # Cancel safety
    /// As for [`request`](Self::request).
    pub async fn call(&self, request: Request) -> Result<Reply, PeerError> {
        self.call_at(request, None).await
    }

    /// The semaphore for requests in flight.
    pub(crate) fn places(&self) -> Arc<Semaphore> {
        Arc::clone(&self.shared().requests)
    }

    /// Like [`call`](Self::call). The caller may already hold a place among the requests in flight.
    pub(crate) async fn call_at(
        &self,
        mut request: Request,
        place: Option<OwnedSemaphorePermit>,
    ) -> Result<Reply, PeerError> {
        let (shared, began) = (self.shared(), Moment::now());
        let (len, max) = (request.body.len(), shared.config.message_len_max);
        let deadline = context::deadline_here(after(began, request.timeout));
        context::trace_here(&mut request.headers);
        request.timeout = deadline.saturating_duration_since(began);
        let timeout = request.timeout;
        let closed = {
            let mut state = shared.state();
            state.metrics.requests += 1;
            state.course.state() == PeerState::Closed
        };
        if closed {
            return Err(PeerError::Closed { node: shared.node.clone() });
        }
        if len > max {
            shared.state().metrics.requests_too_long += 1;
            return Err(PeerError::TooLong { node: shared.node.clone(), len, max });
        }
        let _turn = match place.map_or_else(|| Arc::clone(&shared.requests).try_acquire_owned(), Ok) {
            Ok(turn) => turn,
            Err(_all_taken) => {
                cluster_sites::reachable!(crate::sites::REQUESTS_BUSY);
                let busy = || {
                    shared.state().metrics.requests_busy += 1;
                    PeerError::Busy { node: shared.node.clone(), timeout, max: shared.config.requests_max }
                };
                let turn = Arc::clone(&shared.requests).acquire_owned();
                let turn = tokio::time::timeout_at(deadline, turn).await.map_err(|_late| busy())?;
                turn.map_err(|_closed| busy())?
            }
        };
        let reply = loop {
            let lease = match shared.pool.lease(&shared.node) {
                Some(lease) => lease,
                None => self.link_by(deadline, timeout).await?,
            };
            match exchange::exchange(&lease, &request, deadline, (shared.router.room(), max)).await {
                // The link began to end before the request was sent. Nothing was sent: take or dial another link.
                Err(PeerError::Unwritten { .. }) if lease.is_winding_down() => {}
                outcome => break outcome?,
            }
        };
        let mut state = shared.state();
        state.course.handle_proof();
        state.metrics.replies += 1;
        state.metrics.request_latency.note(began.elapsed());
        Ok(reply)
    }

    /// Opens a stream to the handler of a channel on the other side. No outcome is reported for it. It shares the link
    /// with messages and requests, which take precedence, and its flow-control window is
    /// [`QuicConfig::stream_window`](crate::QuicConfig::stream_window): for large transfers and long paths
    /// [`open_bulk`](Self::open_bulk) is faster.
    ///
    /// # Errors
    /// There was no link within `timeout`, or the link ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_stream(&self, channel: Channel, timeout: Duration) -> Result<LinkStream, PeerError> {
        self.open_stream_with(channel, Headers::new(), None, timeout).await
    }

    /// Like [`open_stream`](Self::open_stream), with headers and an optional deadline `ends` for the whole stream. The
    /// handler knows the deadline, and is stopped when it passes.
    ///
    /// # Errors
    /// As for [`open_stream`](Self::open_stream).
    ///
    /// # Cancel safety
    /// As for [`open_stream`](Self::open_stream).
    pub async fn open_stream_with(
        &self,
        channel: Channel,
        headers: Headers,
        ends: Option<Moment>,
        timeout: Duration,
    ) -> Result<LinkStream, PeerError> {
        let deadline = after(Moment::now(), timeout);
        let head = exchange::stream_head(channel, headers, ends);
        loop {
            let lease = self.link_by(deadline, timeout).await?;
            match exchange::open_stream(&lease, head.clone(), deadline, timeout).await {
                // As in `call_at`: nothing was sent.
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
        let deadline = after(Moment::now(), timeout);
        // Wait for the shared link first: its back-off and breaker then protect an unreachable peer from these dials,
        // too.
        let shared_link = self.link_by(deadline, timeout).await?;
        let (pool, node, addr) = (&self.shared().pool, self.node(), self.addr());
        match tokio::time::timeout_at(deadline, pool.open_bulk(node, addr)).await {
            Ok(Ok(own)) => {
                drop(shared_link);
                exchange::open_bulk(own, exchange::stream_head(channel, Headers::new(), None), deadline, timeout).await
            }
            Ok(Err(error)) => {
                cluster_sites::reachable!(crate::sites::BULK_SHARES);
                tracing::debug!(peer = %node, %error, "a large transfer shares the link");
                drop(shared_link);
                self.open_stream(channel, deadline.saturating_duration_since(Moment::now())).await
            }
            Err(_elapsed) => {
                let last = "the connection for a large transfer was not ready in time".to_owned();
                Err(PeerError::NotConnected { node: node.clone(), timeout, last })
            }
        }
    }

    /// A link to the peer: the current one, or else one from the driver.
    async fn link_by(&self, deadline: Moment, timeout: Duration) -> Result<Lease, PeerError> {
        let shared = self.shared();
        let there = || shared.pool.lease(&shared.node);
        if shared.state().course.state() == PeerState::Closed {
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
            if shared.pool.is_draining() {
                return not_connected("this node is shutting down");
            }
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline) => {
                    let state = shared.state();
                    return not_connected(state.course.last_error().unwrap_or("the first attempt has not ended"));
                }
                // The status and the pool live as long as this handle, so a change always wakes it.
                _ = status.changed() => {}
                _ = shared.pool.link_to(LinkClass::Data, &shared.node) => {}
            }
        }
    }

    fn breaker_open(&self) -> PeerError {
        let (shared, now) = (self.shared(), self.shared().now());
        let state = shared.state();
        PeerError::BreakerOpen {
            node: shared.node.clone(),
            retry_in: state.course.retry_at().unwrap_or(now).since(now),
            failures: state.course.failures(),
            last: state.course.last_error().unwrap_or_default().to_owned(),
        }
    }
}

/// A caller that waits for a link.
struct Caller<'a>(&'a Shared);

impl<'a> Caller<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.state().callers += 1;
        shared.wake.notify_one();
        Self(shared)
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.0.state().callers -= 1;
    }
}
