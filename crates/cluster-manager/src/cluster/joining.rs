//! Joining a cluster through seeds.

use std::pin::pin;
use std::time::Duration;

use cluster_pool::any_executor::anywhere;
use tokio::sync::oneshot;
use tracing::Instrument;

use super::Cluster;
use crate::driver::Command;
use crate::error::JoinError;
use crate::joining::join::{JoinReport, JoinSeed};
use crate::problem::Severity;
use crate::state::state_file::Remembered;

/// The first and the longest pause between two looks at the health, whose many inputs announce no change.
const LOOK_FIRST: Duration = Duration::from_millis(2);
const LOOK_MAX: Duration = Duration::from_millis(100);

/// # Joining a cluster
impl Cluster {
    /// Waits until this node [is ready](crate::Health::is_ready) and knows the members of its cluster, or that it is the
    /// first. There is no timeout; meanwhile, [`health`](Self::health) says what is missing. Problems in
    /// [slots](Self::problem_slot) do not count, because their owner may need the cluster to solve them. Nor do shards
    /// that have yet to be loaded.
    ///
    /// # Errors
    /// The node's name is taken, or it is shutting down.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ready(&self) -> Result<(), JoinError> {
        let mut pause = LOOK_FIRST;
        loop {
            let mut health = self.health().await;
            health.reported_severity = Severity::Warning;
            health.shard_stats.clear();
            if let Some(&holder) = self.0.name_lost.get() {
                return Err(JoinError::NameTaken { holder });
            }
            if health.leaving {
                return Err(JoinError::ShuttingDown);
            }
            if health.is_ready() && !self.0.first_join.is_pending() {
                return Ok(());
            }
            anywhere(pin!(async { tokio::time::sleep(pause).await })).await;
            pause = (pause * 2).min(LOOK_MAX);
        }
    }

    /// Joins through the seeds, trying all at once; returns when the first has accepted this node. Names are resolved
    /// again in each round. After a success, the node looks at these seeds again for as long as it runs, and joins any
    /// node there that it does not know.
    ///
    /// # Errors
    /// No seed accepted the node: [`JoinError::AllFailed`] lists each seed and the reason.
    ///
    /// # Cancel safety
    /// Safe; the join continues.
    pub async fn join(&self, seeds: impl IntoIterator<Item = impl Into<JoinSeed>>) -> Result<JoinReport, JoinError> {
        self.join_with(seeds, false).await
    }

    /// As [`join`](Self::join), but retries for ever, with pauses from 100 ms to 2 s. Each failed round emits one event
    /// per seed. If all seeds are this node itself, it returns when another node has joined this one, and without
    /// seeds it keeps waiting. For a node that may be the first, use [`seeds`](crate::ClusterBuilder::seeds) and
    /// [`ready`](Self::ready).
    ///
    /// # Errors
    /// Only that the node is shutting down. A node that has lost its name says the same.
    ///
    /// # Cancel safety
    /// Safe; the join continues.
    pub async fn join_retrying(
        &self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
    ) -> Result<JoinReport, JoinError> {
        self.join_with(seeds, true).await
    }

    /// The addresses of members when this node last ran, from its [state file](crate::ClusterBuilder::state). The node
    /// joins through them by itself. They include members that had left by then: if every seed is either this node
    /// itself or one of those, and none answers for ten seconds, this node is the first of its cluster, and ready.
    #[must_use]
    pub fn remembered(&self) -> Vec<JoinSeed> {
        let others =
            self.0.peer_cache.remembered().iter().flat_map(Remembered::places).filter(|addr| *addr != self.0.own.addr);
        others.map(JoinSeed::Addr).collect()
    }

    /// How often this node has returned from [isolation](crate::Health::isolated). It is `None` while the node is out of
    /// touch: isolated, or still checking the verdicts that it reached alone. With `go_on_alone` it is always 0.
    ///
    /// A node that is out of touch may lack members and keys that are well, so publish no list from it. In a new epoch,
    /// the keys are back once a new [watch](crate::Keys::watch) has caught up.
    #[must_use]
    pub fn contact_epoch(&self) -> Option<u64> {
        self.0.first_join.contact_epoch()
    }

    async fn join_with(
        &self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
        retry: bool,
    ) -> Result<JoinReport, JoinError> {
        let seeds: Vec<JoinSeed> = seeds.into_iter().map(Into::into).collect();
        let span = tracing::info_span!("join", node = %self.0.own.node, seeds = seeds.len());
        self.join_through(seeds, retry).instrument(span).await
    }

    async fn join_through(&self, seeds: Vec<JoinSeed>, retry: bool) -> Result<JoinReport, JoinError> {
        let (done, report) = oneshot::channel();
        if retry {
            self.0.searches.watch(&seeds);
        }
        self.command(Command::Join { seeds: seeds.clone(), retry, done }).await.ok_or(JoinError::ShuttingDown)?;
        let report = report.await.map_err(|_dropped| JoinError::ShuttingDown)?;
        if report.joined() == 0 {
            return Err(JoinError::AllFailed { report });
        }
        self.0.searches.watch(&seeds);
        Ok(report)
    }
}
