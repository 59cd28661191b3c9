//! Stops a pool when its last handle is dropped.
//!
//! The pool's tasks hold its [`Shared`] state, so that would never be dropped by itself. The handles therefore share a
//! second `Arc`, of an [`Owner`], which no task holds. Dropping that stops the pool without draining it.
//!
//! [`Owner`] here is that drop guard, and not the code that reads the pool's events. [`Owned`] is the inside of a
//! `ConnectionPool`, and dereferences to the shared state. A task that held an `Owned` would keep the pool alive for
//! ever. The steps of the drop are the last ones of `close`, and must be kept in line with them.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use cluster_transport::transport::CloseCode;

use super::shared::Shared;

/// What the handles of a pool share. Its tasks hold only the [`Shared`] inside.
#[derive(Debug, Clone)]
pub(super) struct Owned(Arc<Owner>);

/// Stops the pool when it is dropped.
#[derive(Debug)]
pub(super) struct Owner(Arc<Shared>);

impl Owned {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Owner(shared)))
    }

    /// Another handle, from a weak reference that was upgraded.
    pub(super) const fn of(owner: Arc<Owner>) -> Self {
        Self(owner)
    }

    pub(super) fn downgrade(&self) -> Weak<Owner> {
        Arc::downgrade(&self.0)
    }
}

impl Deref for Owned {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.0.0
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let shared = &self.0;
        // `close` has already stopped the pool.
        if shared.shutdown.is_stopped() {
            return;
        }
        // How long the close frames may take to leave. It is computed before the stop, because it needs the round-trip
        // times of the links, which then end.
        let close_wait = shared.close_wait();
        // Tells every task to end. Nothing here waits for them: `tasks.close` only lets a wait on the tracker return.
        shared.shutdown.stop();
        shared.transport.close(CloseCode::SHUTDOWN);
        shared.tasks.close();
        // The close frames need a moment, and a runtime. Without a runtime they cannot be sent at all. `wait_idle`
        // returns once they are sent, and `release` frees the local address.
        let left = Arc::clone(shared);
        shared.spawner.spawn(Box::pin(async move {
            let _ = tokio::time::timeout(close_wait, left.transport.wait_idle()).await;
            left.transport.release();
        }));
    }
}
