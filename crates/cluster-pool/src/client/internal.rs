//! What sibling crates need of a [`ConnectionManager`].

use std::borrow::Cow;
use std::sync::Arc;

use cluster_transport::Spawner;
use cluster_types::NodeId;
use tokio::time::Instant;

use super::ConnectionManager;
use super::attempts::Attempts;
use super::connection::ManagedConnection;
use super::error::{ClientError, RetryError};
use super::need::Need;
use super::retry::{MaybeUnsent, Retry};
use crate::message::Request;
use crate::peer::{PeerError, Reply};
use crate::sync::deadline::after;

/// What sibling crates need of [`ConnectionManager`].
pub trait ClientInternals {
    /// A connection for an observer, which may lead to a member that gets no calls. The nodes in `passed_over` come last,
    /// and the more often one is named, the later.
    ///
    /// # Errors
    /// As for `get_connection`.
    fn get_connection_to_observe(
        &self,
        passed_over: &[NodeId],
    ) -> impl Future<Output = Result<ManagedConnection, ClientError>> + Send;

    /// Sends a request to this node and to no other, even if the node is avoided. It is not retried.
    ///
    /// # Errors
    /// No host of the client leads to the node, or the request fails.
    fn call_node(&self, node: &NodeId, request: Request) -> impl Future<Output = Result<Reply, PeerError>> + Send;

    /// Waits until no dial is running.
    fn dials_ended(&self) -> impl Future<Output = ()> + Send;

    /// Runs the client's tasks.
    #[must_use]
    fn spawner(&self) -> &Arc<dyn Spawner>;
}

impl ClientInternals for ConnectionManager {
    async fn get_connection_to_observe(&self, passed_over: &[NodeId]) -> Result<ManagedConnection, ClientError> {
        self.0.check_has_time()?;
        let tried = self.0.inner.driver.update(|table, _| table.hosts_of(passed_over));
        self.0.inner.connect(self.0.options.preferred.as_ref(), &tried, Need::Observation, self.0.deadline()).await
    }

    async fn call_node(&self, node: &NodeId, mut request: Request) -> Result<Reply, PeerError> {
        let timeout = request.timeout;
        let deadline = after(Instant::now(), timeout);
        let connection = self.0.inner.connect(Some(node), &[], Need::Node, Some(deadline)).await.map_err(|error| {
            let last = match error {
                ClientError::AllFailed { failures } if failures.is_empty() => {
                    "it is not among the client's hosts".into()
                }
                other => other.to_string(),
            };
            PeerError::NotConnected { node: node.clone(), timeout, last }
        })?;
        request.timeout = deadline.saturating_duration_since(Instant::now());
        connection.call(request).await
    }

    async fn dials_ended(&self) {
        self.0.inner.driver.dials_ended().await;
    }

    fn spawner(&self) -> &Arc<dyn Spawner> {
        &self.0.inner.driver.spawner
    }
}

/// Like `execute_with_retry` with `Retry::WhenUnsent`, for an operation that may last
/// for hours, such as an upload. The deadline limits connecting and retrying, but does not cancel an attempt. The
/// operation owns its connection, and tracks its call itself.
///
/// # Errors
/// The last failure, and the number of attempts.
pub async fn execute_stream<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
    client: &ConnectionManager,
    may_retry: bool,
    operation: impl FnMut(ManagedConnection) -> D,
) -> Result<T, RetryError<E>> {
    Attempts::new(Cow::Borrowed(&client.0), Retry::WhenUnsent, Need::Stream)
        .run_stream(may_retry, operation)
        .await
        .inspect_err(|_| client.0.inner.account.lock().metrics.failed += 1)
}
