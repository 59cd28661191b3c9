//! Runs the handlers that have outlived their callers as tasks of the pool.

use std::sync::Arc;

use cluster_transport::{Spawner, Task};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Spawns beside the data links, until the pool stops.
#[derive(Debug)]
pub(crate) struct BesideLinks {
    pub(crate) links: Arc<dyn Spawner>,
    pub(crate) stopped: CancellationToken,
}

impl Spawner for BesideLinks {
    fn spawn(&self, handler: Task) {
        let runtime = || Handle::try_current().ok().map(|runtime| runtime.id());
        let began_on = runtime();
        let stopped = self.stopped.clone();
        self.links.spawn(Box::pin(async move {
            // A runtime that ends drops its lanes too, and the spawner then falls back to another. The handler's timers
            // and sockets would not work there.
            if runtime() == began_on {
                stopped.run_until_cancelled(handler).await;
            }
        }));
    }
}
