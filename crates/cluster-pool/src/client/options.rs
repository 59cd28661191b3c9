//! The options that differ between the handles of one client: a preferred node, and a deadline.
//!
//! A handle is a clone of the [`ConnectionManager`] with [`CallOptions`] of its own, so whatever takes a manager also
//! takes a handle. The retry rule is no option here: each call takes it as an argument, and a gRPC channel has its own.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::NodeId;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::error::ClientError;
use super::{ConnectionManager, Handle, Inner};
use crate::sync::deadline::after;

#[derive(Debug, Clone, Default)]
pub(super) struct CallOptions {
    pub(super) preferred: Option<NodeId>,
    /// Replaces the deadline of the settings.
    deadline: Option<Duration>,
}

impl ConnectionManager {
    /// A clone whose calls prefer this node, such as a leader or the owner of a key. It is cheap enough to make for
    /// each call.
    ///
    /// A call goes elsewhere if the node is avoided or cannot be reached, and so does its retry after a failure there.
    /// So the server must check that the call is its to serve. A client that follows no members learns a host's node
    /// only by dialling it, so its first calls may miss too; see
    /// [`get_connection_preferring`](Self::get_connection_preferring). A node that is avoided only for failing a larger
    /// share of its calls than others still gets these calls.
    ///
    /// Like any clone, the result shares the connections, the hosts' health, the retry budget and the metrics. It keeps
    /// the client open until it is dropped, and [`close`](Self::close) closes the client for all.
    ///
    /// ```
    /// use cluster_pool::client::Retry;
    /// use cluster_pool::types::NodeId;
    /// use cluster_pool::{ConnectionManager, TypedRequest};
    /// use std::time::Duration;
    ///
    /// async fn write<R: TypedRequest + Sync>(client: &ConnectionManager, leader: &NodeId, write: &R) -> bool {
    ///     let to_leader = client.preferring(leader).with_deadline(Duration::from_secs(10));
    ///     to_leader.ask(write, Retry::WhenUnsent, Duration::from_secs(5)).await.is_ok()
    /// }
    /// ```
    #[must_use = "this returns a handle, and leaves the client as it is"]
    pub fn preferring(&self, node: &NodeId) -> Self {
        let mut handle = self.clone();
        handle.0.options.preferred = Some(node.clone());
        handle
    }

    /// A clone whose calls have this [deadline](super::ConnectionConfig::deadline) instead of the configured one, which
    /// may be shorter or longer. The time counts from the start of each call. With zero, calls fail and send nothing.
    ///
    /// The result shares everything else, as that of [`preferring`](Self::preferring) does.
    #[must_use = "this returns a handle, and leaves the client as it is"]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        let mut handle = self.clone();
        handle.0.options.deadline = Some(deadline);
        handle
    }
}

impl Handle {
    /// A handle without options of its own.
    pub(super) fn new(inner: Arc<Inner>, owner: Option<Arc<DropGuard>>) -> Self {
        Self { inner, _owner: owner, options: CallOptions::default() }
    }

    /// The deadline of a call that begins now. `after` cuts the span to 49 days, so that the sum cannot overflow.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.options.deadline.or(self.inner.config.deadline).map(|deadline| after(Instant::now(), deadline))
    }

    /// Fails if the handle leaves its calls no time, as when a caller passes on what is left of its own. The settings do
    /// not allow a deadline of zero.
    pub(super) fn check_has_time(&self) -> Result<(), ClientError> {
        match self.options.deadline {
            Some(Duration::ZERO) => Err(ClientError::Deadline { failures: Vec::new() }),
            _ => Ok(()),
        }
    }
}
