//! Whether the agent can speak for the other members. Before it has joined and heard them, while it is isolated, and
//! after it has stopped, "there is nothing" would be a guess, and a caller would act on it.
//!
//! `/kv`, `/owners`, `/prometheus/targets` and `/members?complete=true` therefore wait up to 2 s for a join, and then
//! answer 503. `/kv/watch` holds back its event `caught_up`. Plain `/members` and the agent's own keys need no join.
//!
//! An isolated agent answers 503 at those routes and at `/shards`, unless it has the setting `go_on_alone`. It also
//! ends `/kv/watch` instead of reporting a departure. It is not isolated if the others have left, or if it knows that
//! their processes have crashed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use cluster_manager::Cluster;
use cluster_manager::keys::{KEY_LEN_MAX, KeyWatch};
use futures_util::FutureExt as _;
use tokio::time::{Instant, timeout_at};

use super::answers::{Answer, Refused};

/// How long a request waits for a join: enough for one that works, and less than the commands wait for an answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// The first [contact epoch](cluster_manager::membership::Membership::contact_epoch) in which the agent has yet to catch up.
#[derive(Debug, Default)]
pub(super) struct CaughtUp(AtomicU64);

impl CaughtUp {
    pub(super) async fn wait(&self, cluster: &Cluster) -> Answer<()> {
        let epoch = cluster.membership().contact_epoch().ok_or_else(isolated)?;
        if epoch < self.0.load(Ordering::Acquire) {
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
        self.0.fetch_max(epoch + 1, Ordering::AcqRel);
        Ok(())
    }
}

/// A node drops all keys when it stops, so call this after reading them.
pub(super) fn check_running(cluster: &Cluster) -> Answer<()> {
    if watch_nothing(cluster).next().now_or_never() == Some(None) { Err(stopped()) } else { Ok(()) }
}

fn isolated() -> Refused {
    let words = "the agent is isolated, so its lists may lack members that are well: try again, or remove those that are gone with `cluster forget`";
    Refused::new(StatusCode::SERVICE_UNAVAILABLE, words)
}

pub(super) fn stopped() -> Refused {
    Refused::new(StatusCode::SERVICE_UNAVAILABLE, "the agent is stopping: ask again when it is back")
}

/// No key is as long as this prefix, so the only event is `CaughtUp`. It sorts first, so no keys are skipped.
fn watch_nothing(cluster: &Cluster) -> KeyWatch {
    cluster.keys().watch(&"\0".repeat(KEY_LEN_MAX + 1))
}
