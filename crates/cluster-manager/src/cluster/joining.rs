//! Joining a cluster through seeds.

use std::pin::pin;
use std::time::Duration;

use cluster_pool::internal::anywhere;
use tokio::sync::oneshot;
use tracing::Instrument;

use super::Cluster;
use crate::driver::Command;
use crate::error::JoinError;
use crate::joining::join::{JoinReport, JoinSeed};
use crate::problem::Severity;

/// The first and the longest pause between two looks at the health, whose many inputs announce no change.
const LOOK_FIRST: Duration = Duration::from_millis(2);
const LOOK_MAX: Duration = Duration::from_millis(100);

/// # Joining a cluster
impl Cluster {
    /// Waits until this node [is ready](crate::health::Health::is_ready) and knows the members of its cluster, or that it is the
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
            if health.is_ready() && !self.0.held.first_join.is_pending() {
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

    pub(super) async fn join_with(
        &self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
        retry: bool,
    ) -> Result<JoinReport, JoinError> {
        let seeds: Vec<JoinSeed> = seeds.into_iter().map(Into::into).collect();
        let span = tracing::info_span!("join", node = %self.0.held.own.node, seeds = seeds.len());
        self.join_through(seeds, retry).instrument(span).await
    }

    async fn join_through(&self, seeds: Vec<JoinSeed>, retry: bool) -> Result<JoinReport, JoinError> {
        let (done, report) = oneshot::channel();
        if retry {
            self.0.held.searches.watch(&seeds);
        }
        self.command(Command::Join { seeds: seeds.clone(), retry, done }).await.ok_or(JoinError::ShuttingDown)?;
        let report = report.await.map_err(|_dropped| JoinError::ShuttingDown)?;
        if report.joined() == 0 {
            return Err(JoinError::AllFailed { report });
        }
        self.0.held.searches.watch(&seeds);
        Ok(report)
    }
}
