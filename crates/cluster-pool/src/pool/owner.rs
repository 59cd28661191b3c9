//! Stops a pool when its last handle is dropped.
//!
//! The pool's tasks hold its [`Shared`] state, so that would never be dropped by itself. The handles therefore share a
//! second `Arc`, of an [`Owner`], which no task holds. Dropping that stops the pool without draining it.
//!
//! [`Owner`] here is that drop guard, and not the code that reads the pool's events. [`Owned`] is the inside of a
//! `ConnectionPool`, and dereferences to the shared state. A task that held an `Owned` would keep the pool alive for
//! ever.
//!
//! The drop repeats the last steps of `close`, in the same order: stop the tasks, close the transport, wait for the
//! close frames, release the address. Unlike `close`, it waits neither for streams nor for tasks, and it returns before
//! the address is free.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use cluster_transport::CloseCode;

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
        // `close` has already stopped the pool, and releases the address itself, unless it is cancelled before that.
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
        // The spawner has its own handle to a runtime, so the drop may happen on any thread. If that runtime has ended,
        // the task is dropped, and the address is not released here.
        let left = Arc::clone(shared);
        shared.spawner.spawn(Box::pin(async move {
            let _ = tokio::time::timeout(close_wait, left.transport.wait_idle()).await;
            left.transport.release();
        }));
    }
}
