//! Requests that continue after openraft has stopped waiting for them. Openraft waits for one heartbeat interval; on a
//! path that is slower or congested, it would never read a reply.
//!
//! Each request is a task of the node and ends by itself. If it were kept for the next caller instead, its reply would
//! stay unread for as long as this member does not lead. That would keep the link in use, and a node that shuts down
//! waits for its links.

use std::future::Future;
use std::time::Duration;

use cluster_manager::pool::Spawner;
use tokio::sync::oneshot;

use crate::failed::Failed;

/// How long a heartbeat may take, unless the link ends first or openraft waits longer.
pub(crate) const BEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a request that continues even if the returned future is dropped.
pub(crate) fn begin<T: Send + 'static>(
    spawner: &dyn Spawner,
    request: impl Future<Output = Result<T, Failed>> + Send + 'static,
) -> impl Future<Output = Result<T, Failed>> + Send + 'static {
    let (sender, receiver) = oneshot::channel();
    spawner.spawn(Box::pin(async move {
        // The caller may have gone away.
        let _ = sender.send(request.await);
    }));
    async { receiver.await.unwrap_or(Err(Failed::Ended)) }
}

#[cfg(test)]
mod tests {
    use cluster_manager::pool::transport::RuntimeSpawner;

    use super::*;

    /// A request that takes a while, and a receiver that tells whether it was completed.
    fn request() -> (impl Future<Output = Result<u8, Failed>> + Send + 'static, oneshot::Receiver<bool>) {
        let (ended, is_over) = oneshot::channel();
        let request = async move {
            tokio::time::sleep(Duration::from_millis(150)).await;
            ended.send(true).map_err(|_gone| Failed::Ended)?;
            Ok(7)
        };
        (request, is_over)
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_runs_to_completion_without_being_awaited() {
        let spawner = RuntimeSpawner::current();
        let (slow, is_over) = request();
        tokio::time::timeout(Duration::from_millis(100), begin(&spawner, slow)).await.expect_err("it takes longer");
        assert_eq!(is_over.await, Ok(true), "its reply was read");
    }
}
