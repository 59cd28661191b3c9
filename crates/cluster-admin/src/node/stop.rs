//! Waits for a reason to stop, and then stops in order: readiness, the application's work, the node, the interface.

use std::time::Duration;

use cluster_manager::health::{ProblemKind, Severity};
use cluster_manager::internal::ClusterInternals;
use cluster_manager::shutdown::ShutdownReport;
use cluster_manager::{Cluster, NodeId};
use futures_util::FutureExt as _;
use futures_util::future::maybe_done;
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::Node;
use crate::failure::Failure;
use crate::signals::{HangUp, Stop};
use crate::{notify, reload};

impl Node {
    /// `None` if a second signal has cut the shutdown short.
    pub(crate) async fn run_until_stopped<T>(
        self,
        mut stop: Stop,
        hang_up: HangUp,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, Failure> {
        let cluster = self.cluster().clone();
        let mut work = Box::pin(maybe_done(work));
        self.starting.clear();
        notify::ready();

        let mut by_signal = false;
        let mut has_ended = false;
        tokio::select! {
            biased;
            () = stop.asked() => by_signal = true,
            // A signal has come before this call.
            () = self.stopping.token().cancelled() => by_signal = true,
            _ = self.admin.leave_requested() => {}
            _ = cluster.name_lost() => {}
            () = &mut work => {}
            () = reload::on(hang_up, &cluster) => {}
            () = notify::feed_watchdog(&cluster) => {}
            () = cluster.stopped() => has_ended = true,
        }
        notify::stopping();
        let leaving = cluster.problem_slot(ProblemKind::LEAVING);
        leaving.set(Severity::Unready, "the process is stopping: it finishes its work and moves its shards");
        self.stopping.token().cancel();
        cluster.stopping().cancel();

        // A second signal cuts the shutdown short. After `cluster leave`, the first signal is expected and changes nothing.
        let cut_short = async {
            if !by_signal {
                stop.asked().await;
            }
            stop.asked().await;
        };
        let in_order = async {
            let _ = timeout(self.drain_timeout, &mut work).await;
            let output = work.as_mut().take_output().ok_or_else(|| not_drained(self.drain_timeout));
            // It may hold a lock, for which the shutdown would wait.
            drop(work);
            // The name may also be lost during the drain. The node must not leave in another one's name.
            if let Some(holder) = unconstrained(cluster.name_lost()).now_or_never() {
                return (Err(name_taken(cluster.node(), holder, &self.how_to_rename)), None);
            }
            if has_ended {
                return (Err(ended_otherwise()), None);
            }
            (output, Some(self.shut_down(by_signal).await))
        };
        let (output, report) = tokio::select! {
            biased;
            () = cut_short => return Ok(None),
            ended = in_order => ended,
        };
        self.admin.stop().await;
        if let Some((writer, report)) = self.writer.zip(report) {
            writer.finish(report).await;
        }
        output.map(Some)
    }

    async fn shut_down(&self, by_signal: bool) -> ShutdownReport {
        let on_signal = self.restart_on_signal.lock().filter(|_| by_signal);
        let restart_within = self.leave.borrow().map_or(on_signal, |leave| leave.restart_within);
        shut_down(self.cluster(), restart_within, self.shutdown_timeout).await
    }
}

pub(super) async fn shut_down(
    cluster: &Cluster,
    restart_within: Option<Duration>,
    timeout: Duration,
) -> ShutdownReport {
    match restart_within {
        Some(within) => cluster.shutdown_to_restart(within, timeout).await,
        None => cluster.shutdown(timeout).await,
    }
}

fn not_drained(timeout: Duration) -> Failure {
    Failure::new(format!(
        "the application's work did not end within {timeout:?}, and was dropped: let it follow `Node::stopping`, or raise the drain timeout"
    ))
}

/// One of the node's threads has panicked, and has printed why; or the application has shut the node down itself.
fn ended_otherwise() -> Failure {
    Failure::new(
        "the node stopped unexpectedly, which is a bug unless `Cluster::shutdown` was called; see the log above",
    )
}

fn name_taken(name: &NodeId, holder: std::net::SocketAddr, how_to_rename: &str) -> Failure {
    Failure::new(format!(
        "the name {name} is taken: another live process at {holder} has it; {how_to_rename}, or stop that process first"
    ))
}
