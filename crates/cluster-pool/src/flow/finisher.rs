//! Finishes the request handlers whose callers have gone.
//!
//! A handler that is dropped at an `await` leaves its changes half made. So a request's handler does not end with the
//! lane, the stream or the call that began it. Those pass it to the [`Finisher`] of their pool or their `Own`, whose
//! shutdown waits for it. The handler's future carries its own time limit, and everything that its request holds.

use std::sync::Arc;
use std::time::Duration;

use cluster_transport::Spawner;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::sync::gauge::Gauge;

/// How long a handler may go on after its caller has gone. A shard's handler has as long by default.
pub(crate) const OVERTIME_MAX: Duration = Duration::from_secs(30);

/// Runs abandoned handlers. Clones are the same finisher.
#[derive(Debug, Clone)]
pub(crate) struct Finisher {
    spawner: Arc<dyn Spawner>,
    tasks: TaskTracker,
    bytes: Arc<Gauge>,
}

impl Finisher {
    /// The spawner must end its tasks when the node ends.
    pub(crate) fn new(spawner: Arc<dyn Spawner>) -> Self {
        let tasks = TaskTracker::new();
        // A closed tracker still takes tasks, and a wait for it returns whenever it has none.
        tasks.close();
        Self { spawner, tasks, bytes: Arc::default() }
    }

    /// Takes over a handler, whose request has `bytes`.
    pub(crate) fn adopt(&self, bytes: usize, handler: impl Future + Send + 'static) {
        let counted = self.bytes.raise_owned(bytes);
        self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
            handler.await;
            drop(counted);
        })));
    }

    /// The bytes of the requests whose handlers it runs.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Makes [`idle`](Self::idle) wait for a handler that may still be passed here.
    pub(crate) fn reserve(&self) -> TaskTrackerToken {
        self.tasks.token()
    }

    /// Waits until it has no handler, and none is [announced](Self::reserve).
    pub(crate) async fn idle(&self) {
        self.tasks.wait().await;
    }
}
