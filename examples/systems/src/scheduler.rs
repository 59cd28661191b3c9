//! A job that one node runs at a time: the one that [leads](Cluster::lead) its name. `raft_kv::scheduler` does the same
//! over Raft, where the runs are recorded.
//!
//! Membership alone cannot decide which node leads: in a partition, each side knows only itself. So the leader holds a
//! lease from more than half of a roster. The voters have names, because a number would not do: with a fourth node
//! during a rollout, two pairs could each count two of three.

use std::time::Duration;

use cluster_manager::{Cluster, LeadError, Roster, Term};

const NAME: &str = "scheduler";

/// The time between two runs of the job.
const EVERY: Duration = Duration::from_secs(1);

/// A node that may lead. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Scheduler {
    cluster: Cluster,
    roster: Roster,
}

impl Scheduler {
    /// One of the voters in `roster`.
    #[must_use]
    pub const fn new(cluster: Cluster, roster: Roster) -> Self {
        Self { cluster, roster }
    }

    /// Whether this node leads now. Never true for two nodes at once.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.cluster.term_of(NAME).is_some()
    }

    /// Takes part for as long as the node runs, and calls `job` once a second while this node leads. A job that writes
    /// should pass on the token of its term, as `sequences.rs` does.
    ///
    /// # Errors
    /// The roster lacks this node, or is not the one that it has.
    pub async fn run(&self, job: impl Fn(&Term)) -> Result<(), LeadError> {
        let job = &job;
        let rounds = |term: Term| async move {
            // `lead` checks the term each time before it polls this, and drops it when the term is over.
            loop {
                job(&term);
                tokio::time::sleep(EVERY).await;
            }
        };
        match self.cluster.lead(NAME, &self.roster, rounds).await {
            Err(LeadError::Stopped) => Ok(()),
            ended => ended,
        }
    }
}
