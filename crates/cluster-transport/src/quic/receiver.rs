//! Receives the packets of an endpoint, and can move to another runtime.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::socket::NodeSocket;
use super::tasks::Mover;
use crate::spawn::Spawner;

/// A socket and the task that reads it.
#[derive(Debug, Clone)]
pub(super) struct Receiver {
    pub(super) socket: Arc<NodeSocket>,
    pub(super) task: Option<Mover>,
}

impl Receiver {
    /// Receives packets on that spawner's runtime from now on.
    pub(super) fn move_to(&self, there: &Arc<dyn Spawner>) {
        let Some(task) = self.task.clone() else { return };
        let (socket, spawner) = (Arc::clone(&self.socket), Arc::clone(there));
        there.spawn(Box::pin(async move {
            // This panics on a runtime that was built without I/O.
            let received = catch_unwind(AssertUnwindSafe(|| socket.receive_here()));
            match received
                .unwrap_or_else(|_panic| Err(io::Error::other("that runtime has no I/O: build it with `enable_all`")))
            {
                Ok(()) => task.move_to(spawner),
                Err(error) => tracing::warn!(%error, "packets are received on the node's own thread, which costs more"),
            }
        }));
    }
}
