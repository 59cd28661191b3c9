//! The operations that nodes and clients count towards goodput.

use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use crate::host::Values;

/// When the operations of one world succeeded, in order.
#[derive(Debug, Default)]
pub(crate) struct Successes(Mutex<Vec<Instant>>);

impl Successes {
    pub(crate) fn note(shared: &Values) {
        if let Some(successes) = shared.get::<Self>() {
            successes.0.lock().push(Instant::now());
        }
    }

    pub(crate) fn since(&self, origin: Instant) -> Vec<Duration> {
        self.0.lock().iter().map(|at| *at - origin).collect()
    }
}
