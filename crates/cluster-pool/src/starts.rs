//! Limits the handlers that have a task and have not begun. A burst would otherwise fill the runtime's queue, where
//! packets and other senders would wait behind it.

use std::sync::{Arc, OnceLock};

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Enough to keep a thread busy until the next ones are spawned.
const PER_THREAD: usize = 8;

/// The permits of one sender.
#[derive(Debug, Default)]
pub(crate) struct Starts(OnceLock<Arc<Semaphore>>);

impl Starts {
    pub(crate) async fn acquire(&self) -> OwnedSemaphorePermit {
        let new = || Arc::new(Semaphore::new(PER_THREAD * Handle::current().metrics().num_workers()));
        let permit = Arc::clone(self.0.get_or_init(new)).acquire_owned();
        // Out of its task's budget, a caller would not join the line, and later ones would overtake it.
        tokio::task::unconstrained(permit).await.expect("nobody closes it")
    }
}
