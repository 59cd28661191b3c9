//! Whether the agent can speak for the other members. Before it has joined and heard them, and after it has stopped,
//! "there is nothing" would be a guess, and a caller would act on it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use cluster_manager::keys::KEY_LEN_MAX;
use cluster_manager::{Cluster, KeyWatch};
use futures_util::FutureExt as _;
use tokio::time::{Instant, timeout_at};

use super::answers::{Answer, Refused};

/// How long a request waits for a join: enough for one that works, and less than the commands wait for an answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// Set once, so that later requests wait for nothing.
#[derive(Debug, Default)]
pub(super) struct CaughtUp(AtomicBool);

impl CaughtUp {
    pub(super) async fn wait(&self, cluster: &Cluster) -> Answer<()> {
        if self.0.load(Ordering::Acquire) {
            return Ok(());
        }
        let deadline = Instant::now() + PATIENCE;
        let event = timeout_at(deadline, watch_nothing(cluster).next()).await.map_err(|_elapsed| {
            let words = "the agent has not joined its cluster and heard the other members yet: try again, or see `cluster health`";
            Refused::new(StatusCode::SERVICE_UNAVAILABLE, words)
        })?;
        event.ok_or_else(stopped)?;
        // Filters and zones need metadata, but one member that withholds it must not silence this agent.
        let _ =
            timeout_at(deadline, cluster.wait_until(|live| live.iter().all(|member| member.metadata_arrived))).await;
        self.0.store(true, Ordering::Release);
        Ok(())
    }
}

/// A node drops all keys when it stops, so call this after reading them.
pub(super) fn check_running(cluster: &Cluster) -> Answer<()> {
    if watch_nothing(cluster).next().now_or_never() == Some(None) { Err(stopped()) } else { Ok(()) }
}

pub(super) fn stopped() -> Refused {
    Refused::new(StatusCode::SERVICE_UNAVAILABLE, "the agent is stopping: ask again when it is back")
}

/// No key is as long as this prefix, so the only event is `CaughtUp`. It sorts first, so no keys are skipped.
fn watch_nothing(cluster: &Cluster) -> KeyWatch {
    cluster.keys().watch(&"\0".repeat(KEY_LEN_MAX + 1))
}
