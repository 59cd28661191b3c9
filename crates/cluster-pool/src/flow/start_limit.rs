//! Limits the handlers that have a task and have not begun. A burst would otherwise fill the runtime's queue, where
//! packets and other channels would wait behind it.
//!
//! A handler holds its permit from before it is spawned until it first yields, so slow handlers that await something
//! are not limited. One that returns without yielding keeps it until the code that spawned it has taken the result.
//!
//! Each link has one limit, and so has a node's queue to itself. Permits must be granted in the order of asking.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::internal::sync::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::message::Channel;

/// The permits of a channel for each worker thread: enough to keep the thread busy until the next ones are spawned.
const PER_THREAD: usize = 8;

/// The permits of one sender, for each channel that has a handler.
#[derive(Debug, Default)]
pub(crate) struct StartLimit(Mutex<BTreeMap<Channel, Arc<Semaphore>>>);

impl StartLimit {
    /// Waits until another handler of the channel may be spawned. Entries are never removed, so the channel must be one
    /// that has a handler. The number of permits is fixed at the channel's first call, from the runtime that makes it.
    pub(crate) async fn acquire(&self, channel: Channel) -> OwnedSemaphorePermit {
        let new = || Arc::new(Semaphore::new(PER_THREAD * Handle::current().metrics().num_workers()));
        let permit = Arc::clone(self.0.lock().entry(channel).or_insert_with(new)).acquire_owned();
        // tokio makes a task yield once it has used up its cooperative budget. Such a caller would not join the
        // semaphore's queue, and later ones would overtake it.
        tokio::task::unconstrained(permit).await.expect("nobody closes it")
    }

    /// Whether any handler has a permit, or waits for one.
    pub(crate) fn is_in_use(&self) -> bool {
        // Each of those has a reference to its channel's semaphore.
        self.0.lock().values().any(|semaphore| Arc::strong_count(semaphore) > 1)
    }
}
