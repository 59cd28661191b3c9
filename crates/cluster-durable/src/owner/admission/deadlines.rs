//! Load shedding by deadline: how long a request may wait at its owner.
//!
//! A request that has cost nothing yet is refused at an early deadline. Once the store has worked for it, or it has
//! waited for its key, it is *admitted*: it goes first in every queue, and has until a later deadline. With only one
//! deadline, an overloaded store would spend its time on look-ups for requests that are then refused before their commit.

use std::time::Duration;

use cluster_manager::Context;
use tokio::time::{Instant, timeout_at};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadlines {
    /// A request that still waits at this time is refused, unless it has been admitted.
    pub(crate) admit_by: Instant,
    /// This leaves a quarter of the caller's time for the commit and the answer.
    pub(crate) finish_by: Instant,
}

impl Deadlines {
    /// The deadlines of the call that this task handles. Its caller lets it wait for `wait_ms` before it is admitted.
    pub(crate) fn new(now: Instant, wait_ms: u64) -> Self {
        let admit_by = now + Duration::from_millis(wait_ms.min(u32::MAX.into()));
        let caller_gives_up = Context::current().and_then(|context| context.deadline()).unwrap_or(now);
        Self { admit_by, finish_by: admit_by.max(now + (caller_gives_up - now) / 4 * 3) }
    }
}

/// A *request* has a caller that waits for the answer. A *message* was left in the store by a handler, and has no
/// caller. `byte_budget` relies on the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Request,
    Message,
}

/// How a request or a message ranks in a queue for bytes or for a look-up, and for how long it stays there.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Priority {
    /// A message has no caller, and so no deadline. `due` is in milliseconds since 1970.
    Message {
        due: u64,
    },
    NewRequest(Deadlines),
    /// `Request::admit` in `turn::request` promotes a request to this: after a wait for a lock, after the look-up of
    /// its receipt, and at the latest before its handler runs.
    AdmittedRequest(Deadlines),
}

impl Priority {
    pub(crate) const fn kind(self) -> Kind {
        if matches!(self, Self::Message { .. }) { Kind::Message } else { Kind::Request }
    }

    /// A higher rank goes first. Newer messages rank higher, so that they can pass many overdue ones.
    pub(crate) const fn rank(self) -> u64 {
        match self {
            Self::Message { due } => due,
            Self::NewRequest(_) => u64::MAX - 1,
            Self::AdmittedRequest(_) => u64::MAX,
        }
    }

    /// The same rank with the later deadline, for work that the store has begun.
    pub(crate) const fn extended(mut self) -> Self {
        if let Self::NewRequest(deadlines) = &mut self {
            deadlines.admit_by = deadlines.finish_by;
        }
        self
    }

    /// Returns `None` if the deadline comes first.
    pub(crate) async fn wait<T>(self, work: impl Future<Output = T>) -> Option<T> {
        match self {
            Self::Message { .. } => Some(work.await),
            Self::NewRequest(deadlines) => timeout_at(deadlines.admit_by, work).await.ok(),
            Self::AdmittedRequest(deadlines) => timeout_at(deadlines.finish_by, work).await.ok(),
        }
    }
}
