//! Runs one probe at a time for all groups of a store.
//!
//! Behind a lock, a probe holds its connections for seconds, so one for each group would leave none for reads and polls.
//! The groups that wait take the running probe's outcome, since their own probes would begin too late to end in time.

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Semaphore;

use crate::store::StoreError;

pub(super) struct SharedProbe {
    running: Semaphore,
    /// How many probes have ended, and the outcome of the last.
    ended: Mutex<(u64, Result<(), StoreError>)>,
}

impl SharedProbe {
    pub(super) fn new() -> Self {
        Self { running: Semaphore::new(1), ended: Mutex::new((0, Ok(()))) }
    }

    /// Returns the outcome of the next probe that ends. That is `own`, unless another is running and is not dropped.
    pub(super) async fn run(&self, own: impl Future<Output = Result<(), StoreError>>) -> Result<(), StoreError> {
        let count_before = self.ended.lock().0;
        let _only_probe = self.running.acquire().await;
        if self.ended.lock().0 == count_before {
            let outcome = own.await;
            *self.ended.lock() = (count_before + 1, outcome);
        }
        self.ended.lock().1.clone()
    }
}
