//! The errors of a world's systems and clients. Each is kept with its time, and written to the trace.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use crate::host::owner::Owner;
use crate::trace::Trace;

/// What went wrong in a program, and when.
#[derive(Debug, Clone)]
pub(crate) struct ProgramError {
    pub(crate) owner: Owner,
    pub(crate) at: Duration,
    pub(crate) what: String,
}

/// The errors so far, in order. Clones share one list.
#[derive(Debug, Clone)]
pub(crate) struct ProgramErrors {
    errors: Arc<Mutex<Vec<ProgramError>>>,
    trace: Trace,
    origin: Instant,
}

impl ProgramErrors {
    pub(crate) fn new(trace: Trace, origin: Instant) -> Self {
        Self { errors: Arc::default(), trace, origin }
    }

    /// Records an error at the current time, so it must be called inside the world's runtime.
    pub(crate) fn add(&self, owner: Owner, what: &str) {
        let at = self.origin.elapsed();
        self.trace.note_error(at, &format!("{owner} fails: {what}"));
        self.errors.lock().push(ProgramError { owner, at, what: what.to_owned() });
    }

    pub(crate) fn all(&self) -> Vec<ProgramError> {
        self.errors.lock().clone()
    }
}
