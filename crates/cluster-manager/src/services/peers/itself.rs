//! A node as a peer of itself. Its handlers run where the others do, and move with them if that runtime ends.

use std::sync::Arc;

use cluster_pool::{Own, Router, Spawner};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// What the handling of a node's own messages needs.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) router: Router,
    pub(super) node: NodeId,
    pub(super) life: Life,
    pub(super) links: Arc<dyn Spawner>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl Place {
    fn start(&self) -> Own {
        let (own, handling) = Own::new(&self.router, self.node.clone(), self.life);
        let stop = self.stop.clone();
        self.links.spawn(Box::pin(self.tasks.track_future(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = handling => {}
            }
        })));
        own
    }
}

#[derive(Debug)]
pub(super) struct Itself {
    place: Place,
    /// Locked for a copy, or to start anew.
    own: Mutex<Arc<Own>>,
}

impl Itself {
    pub(super) fn start(place: Place) -> Self {
        Self { own: Mutex::new(Arc::new(place.start())), place }
    }

    pub(super) fn get(&self) -> Arc<Own> {
        let mut own = self.own.lock();
        if own.is_closed() && !self.place.stop.is_cancelled() {
            *own = Arc::new(self.place.start());
        }
        Arc::clone(&own)
    }
}
