//! A job that the leader runs once a second. No two nodes ever do the same run.
//!
//! A former leader may believe for a moment that it still leads. So each run has a number, and a node must write that
//! number to the log before it starts: the log accepts it from one node only. If a leader dies between the two steps,
//! the run is lost. A job that must not lose a run also writes its progress to the log afterwards.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::MissedTickBehavior;

use crate::change::{Change, Outcome, Ticket, Write};
use crate::node::Replica;
use crate::protocol::{Answer, Asked, Operation, Refusal};

/// The interval between two runs.
const ROUND: Duration = Duration::from_secs(1);

/// The key that holds the number of the last run.
const LAST_RUN: &str = "scheduler/last-run";

/// A node that may run the job. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Scheduler(Replica);

impl Scheduler {
    /// A scheduler on a node of the store.
    #[must_use]
    pub const fn new(node: Replica) -> Self {
        Self(node)
    }

    /// Whether this node leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.leader() == Some(self.0.raft().id())
    }

    /// Calls `job` with the number of each run that this node has claimed, until the node is stopped or its disk fails.
    pub async fn run(&self, mut job: impl FnMut(u64)) {
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _why = self.0.failed() => return,
                _ = rounds.tick() => {}
            }
            if !self.is_leader() {
                continue;
            }
            match self.claim().await {
                Ok(Some(run)) => job(run),
                Ok(None) => tracing::debug!("another node has claimed this run"),
                Err(refusal) => tracing::debug!(%refusal, "no run can be claimed"),
            }
        }
    }

    /// Claims the next run. Returns its number, or `None` if another node has claimed it.
    async fn claim(&self) -> Result<Option<u64>, Refusal> {
        let Answer::Value(last) = self.ask(Operation::Get(LAST_RUN.to_owned())).await? else { return Ok(None) };
        let number = last.as_deref().and_then(|last| std::str::from_utf8(last).ok()?.parse().ok());
        let next = number.unwrap_or(0) + 1;
        let change = Change::Swap(LAST_RUN.to_owned(), last, Some(Bytes::from(next.to_string())));
        let claimed = self.ask(Operation::Write(Write { ticket: Ticket::default(), change })).await?;
        Ok(matches!(claimed, Answer::Outcome(Outcome::Done(_))).then_some(next))
    }

    async fn ask(&self, operation: Operation) -> Result<Answer, Refusal> {
        self.0.answer(Asked { operation, forwarded: false }).await
    }
}
