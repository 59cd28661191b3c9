//! Waits for a reason to stop, and then stops in order: readiness, the application's work, the node, the interface.

use std::time::Duration;

use cluster_manager::{NodeId, ProblemKind, Severity};
use futures_util::future::maybe_done;
use tokio::time::timeout;

use super::Node;
use crate::failure::Failure;
use crate::signals::{HangUp, Stop};
use crate::{notify, reload};

impl Node {
    pub(crate) async fn run_until_stopped<T>(
        self,
        mut stop: Stop,
        hang_up: HangUp,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let cluster = self.cluster().clone();
        let mut work = Box::pin(maybe_done(work));
        self.starting.clear();
        notify::ready();

        let mut by_signal = false;
        let outcome = tokio::select! {
            biased;
            () = stop.asked() => {
                by_signal = true;
                Ok(())
            }
            _ = self.admin.leave_requested() => Ok(()),
            holder = cluster.name_lost() => Err(name_taken(cluster.node(), holder)),
            () = &mut work => Ok(()),
            () = reload::on(hang_up, &cluster) => Ok(()),
            () = notify::feed_watchdog(&cluster) => Ok(()),
            () = cluster.stopped() => Err(ended_by_itself()),
        };
        notify::stopping();
        let leaving = cluster.problem_slot(ProblemKind::LEAVING);
        leaving.set(Severity::Unready, "the process is stopping: it finishes its work and moves its shards");
        self.stopping.token().cancel();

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
            self.shut_down(outcome.is_ok()).await;
            outcome.and(output)
        };
        tokio::select! {
            biased;
            () = cut_short => Err(Failure::new("a second signal has cut the shutdown short")),
            output = in_order => output,
        }
    }

    /// A node whose name belongs to another one must not leave in that name, so it stops without a leave.
    async fn shut_down(self, politely: bool) {
        let restart_within = self.leave.borrow().and_then(|leave| leave.restart_within);
        let report = match (politely, restart_within) {
            (true, None) => Some(self.cluster().shutdown(self.shutdown_timeout).await),
            (true, Some(within)) => Some(self.cluster().shutdown_to_restart(within, self.shutdown_timeout).await),
            (false, _) => None,
        };
        self.admin.stop().await;
        if let Some((writer, report)) = self.writer.zip(report) {
            writer.finish(report).await;
        }
    }
}

fn not_drained(timeout: Duration) -> Failure {
    Failure::new(format!(
        "the application's work did not end within {timeout:?}, and was dropped: let it follow `Node::stopping`, or raise the drain timeout"
    ))
}

/// The node was not told to stop: one of its threads has panicked, and has printed why.
fn ended_by_itself() -> Failure {
    Failure::new("the node stopped unexpectedly, which is a bug; see the log above")
}

fn name_taken(name: &NodeId, holder: std::net::SocketAddr) -> Failure {
    Failure::new(format!(
        "the name {name} is taken: another live process at {holder} has it; choose another --name, or stop that process first"
    ))
}
