//! Lets a node leave in order if a signal comes before [`Node::run`], and the application has no handler for it.
//!
//! The node begins to stop, and the application gets a moment to reach `run`, which then takes over. Otherwise the node
//! leaves, and the signal ends the process as it would have. A thread does this, because the start may block the runtime.

mod trap;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use cluster_manager::WeakCluster;
use cluster_manager::internal::ClusterInternals;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::stop::shut_down;
use super::{Node, RestartOnSignal, SHUTDOWN_TIMEOUT};
use crate::logging;
use trap::Trap;

/// A handler can do little but set a flag, which is read this often.
const LOOK: Duration = Duration::from_millis(20);

/// For how long the application may go on with its start.
const TIME_TO_RUN: Duration = Duration::from_secs(2);

/// Dropping it ends the watch, unless a signal has come.
#[derive(Debug)]
pub(super) struct EarlyStop {
    started: SyncSender<Started>,
    is_running: Arc<AtomicBool>,
}

struct Started {
    cluster: WeakCluster,
    stopping: CancellationToken,
    restart_on_signal: RestartOnSignal,
}

impl EarlyStop {
    /// `None` if the signals are taken, or the system grants no thread.
    pub(super) fn begin() -> Option<Self> {
        let trap = Trap::set()?;
        let (sender, started) = mpsc::sync_channel(1);
        let early_stop = Self { started: sender, is_running: Arc::default() };
        let is_running = Arc::clone(&early_stop.is_running);
        let run = move || {
            watch(&trap, &started);
            if !is_running.load(Ordering::Acquire) {
                trap.pass_on();
            }
        };
        std::thread::Builder::new().name("cluster signals".into()).spawn(run).ok()?;
        Some(early_stop)
    }

    /// The next handlers are those of `run`, which knows of an earlier signal.
    pub(super) fn note_run(&self) {
        self.is_running.store(true, Ordering::Release);
    }

    pub(super) fn watch(&self, node: &Node) {
        // The thread has ended if the application has set handlers meanwhile.
        let _ = self.started.try_send(Started {
            cluster: node.cluster().downgrade(),
            stopping: node.stopping.token().clone(),
            restart_on_signal: Arc::clone(&node.restart_on_signal),
        });
    }
}

fn watch(trap: &Trap, started: &Receiver<Started>) {
    let mut node = None;
    let mut is_needed = true;
    while is_needed && trap.is_in_charge() && !trap.has_caught() {
        match started.recv_timeout(LOOK) {
            Ok(started) => node = Some(started),
            Err(error) => is_needed = error == RecvTimeoutError::Timeout,
        }
    }
    if let Some(node) = node.or_else(|| started.try_recv().ok()).filter(|_| trap.has_caught())
        && let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build()
    {
        runtime.block_on(stop(trap, node));
    }
}

async fn stop(trap: &Trap, Started { cluster, stopping, restart_on_signal }: Started) {
    tracing::info!(target: "cluster::node", "a signal has come before `Node::run`: the node is stopping");
    stopping.cancel();
    cluster.upgrade().inspect(|cluster| cluster.stopping().cancel());
    let taken_over = async {
        while trap.is_in_charge() {
            sleep(LOOK).await;
        }
    };
    if timeout(TIME_TO_RUN, taken_over).await.is_err()
        && let Some(cluster) = cluster.upgrade()
    {
        let restart_within = *restart_on_signal.lock();
        shut_down(&cluster, restart_within, SHUTDOWN_TIMEOUT).await;
        logging::finish();
    }
}
