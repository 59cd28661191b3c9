//! A client's connection to one host.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_types::NodeId;
use tokio::time::Instant as Moment;

use super::hosts::Host;
use crate::deadline::after;
use crate::link::LinkStream;
use crate::messaging::{Channel, Headers, Request};
use crate::peer::streams::Wanted;
use crate::peer::{PeerError, Reply, exchange};
use crate::pool::Lease;
use crate::read_budget::MESSAGE_LEN_MAX;

/// If a request with at least this timeout gets no reply, its host is avoided for a while by all callers.
const AVOID_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A connection to one node, in use until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it gives the connection back"]
pub struct ManagedConnection {
    pub(super) lease: Lease,
    pub(super) host: Arc<Host>,
    pub(super) avoid: Duration,
    /// A failure has been recorded for the host: each use of a connection counts as one failure at most.
    pub(super) failed: AtomicBool,
}

impl ManagedConnection {
    pub(super) fn new(lease: Lease, host: Arc<Host>, avoid: Duration) -> Self {
        host.note_connected(lease.node());
        Self { lease, host, avoid, failed: AtomicBool::new(false) }
    }

    pub(super) fn note_failure(&self) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            self.host.note_failure(self.avoid);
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
        self.host.addr()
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
        let deadline = after(Moment::now(), timeout);
        let request = Request::new(channel, body, timeout);
        let asking = self.host.ask();
        let reply = exchange::exchange(&self.lease, &request, deadline, MESSAGE_LEN_MAX).await;
        if !matches!(reply, Err(PeerError::Timeout { .. })) {
            asking.note_answer();
        }
        match &reply {
            Ok(_) => self.host.note_success(),
            // A caller with a short timeout proves little about the host.
            Err(PeerError::Timeout { .. }) if timeout < AVOID_TIMEOUT_MIN => {}
            Err(PeerError::Timeout { .. } | PeerError::LinkLost { .. } | PeerError::Unwritten { .. }) => {
                self.note_failure()
            }
            Err(_) => {}
        }
        reply
    }
}

impl ManagedConnection {
    /// Opens a stream to the handler of a channel; see [`Peer::open_stream_with`](crate::Peer::open_stream_with).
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
        ends: Option<Moment>,
        timeout: Duration,
    ) -> Result<LinkStream, PeerError> {
        Wanted::new(channel, headers, ends, timeout).open(&self.lease).await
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
        self.host.note_returned();
    }
}
