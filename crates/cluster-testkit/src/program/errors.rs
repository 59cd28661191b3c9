//! The errors of a world's systems and clients. Each becomes a finding with its time, and a line of the trace.

use std::sync::Arc;

use cluster_types::sync::Mutex;
use tokio::time::Instant;

use crate::Trace;
use crate::host::owner::Owner;
use crate::judge::Finding;

/// The names of the checks that systems and clients end without an error.
pub(crate) const SYSTEM: &str = "a system";
pub(crate) const CLIENT: &str = "a client";

/// The errors so far, in order. Clones share one list.
#[derive(Debug, Clone)]
pub(crate) struct ProgramErrors {
    findings: Arc<Mutex<Vec<Finding>>>,
    trace: Trace,
    origin: Instant,
}

impl ProgramErrors {
    pub(crate) fn new(trace: Trace, origin: Instant) -> Self {
        Self { findings: Arc::default(), trace, origin }
    }

    /// Records an error at the current time, so it must be called inside the world's runtime.
    pub(crate) fn add(&self, owner: Owner, error: &str) {
        let at = self.origin.elapsed();
        self.trace.note_error(at, &format!("{owner} fails: {error}"));
        let what = format!("of {owner}: {error}");
        let finding = match owner {
            Owner::Node(node) => Finding::new(SYSTEM, what).by(node),
            Owner::Client(_) | Owner::Test => Finding::new(CLIENT, what),
        };
        self.findings.lock().push(finding.at(u64::try_from(at.as_millis()).unwrap_or(u64::MAX)));
    }

    pub(crate) fn all(&self) -> Vec<Finding> {
        self.findings.lock().clone()
    }
}
