//! What a store's handlers and tasks share, and how a change of it reaches the announcement and health.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::layers::STORE_KEY;
use cluster_manager::internal::{ClusterInternals, set_private};
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::types::internal::sync::{Mutex, RwLock};
use cluster_manager::{Cluster, Keys};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Handoff;
use crate::error::HandoffError;
use crate::node::Node;
use crate::protocol::id::DiskId;
use crate::protocol::keeper::Keeper;
use crate::protocol::record::Record;

/// The first pause after a failed scan or a failed write of the file.
pub(super) const RETRY_MIN: Duration = Duration::from_millis(250);

/// A scan reads all data, so one that keeps failing must not run all the time.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(30);

/// How long a scan may go without a key before it is reported. That leaves time for a snapshot or a large commit.
const SCAN_PATIENCE: Duration = Duration::from_secs(30);

pub(super) type Application = Box<dyn Fn(Handoff) -> BoxFuture<'static, Result<(), HandoffError>> + Send + Sync>;

/// What can fail, each with a problem of its own.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    File,
    Copy,
    Deletion,
}

pub(super) struct State {
    pub(super) node: Arc<Node>,
    pub(super) disk: DiskId,
    /// Read before and after each request.
    pub(super) keeper: RwLock<Keeper>,
    pub(super) stopping: CancellationToken,
    application: Application,
    announcements: Keys,
    problems: [ProblemSlot; 3],
    /// By kind of work. Also locked to announce, so that an older notice cannot follow a newer one.
    failures: Mutex<[Option<String>; 3]>,
}

impl State {
    pub(super) fn new(cluster: &Cluster, node: Arc<Node>, record: Record, application: Application) -> Self {
        let state = Self {
            stopping: node.stopped.child_token(),
            node,
            disk: record.disk,
            keeper: RwLock::new(Keeper::new(record)),
            application,
            announcements: cluster.announcements().clone(),
            problems: std::array::from_fn(|_| cluster.problem_slot(ProblemKind::LAYOUT_STALLED)),
            failures: Mutex::default(),
        };
        state.announce();
        state
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Keeper)) {
        change(&mut self.keeper.write());
        self.announce();
        self.node.wake();
    }

    pub(super) fn version(&self) -> u64 {
        self.keeper.read().saved().version()
    }

    /// Sets or withdraws the reason why some work fails.
    pub(super) fn report(&self, work: Work, failure: Option<String>) {
        let previous = std::mem::replace(&mut self.failures.lock()[work as usize], failure.clone());
        if previous == failure {
            return;
        }
        let problem = &self.problems[work as usize];
        match failure {
            None => problem.clear(),
            Some(text) => {
                if previous.is_none() {
                    tracing::warn!(problem = %ProblemKind::LAYOUT_STALLED, "{text}");
                }
                // The application's errors may quote its keys.
                set_private(problem, Severity::Warning, text);
            }
        }
        self.announce();
    }

    pub(super) fn is_failing(&self, work: Work) -> bool {
        self.failures.lock()[work as usize].is_some()
    }

    pub(super) fn announce(&self) {
        let failures = self.failures.lock();
        let notice = self.keeper.read().notice(failures.iter().any(Option::is_some)).encode();
        // It fails only once the node has stopped.
        let _ = self.announcements.set(STORE_KEY, notice);
    }

    /// Waits until `look` finds something. `None` if the store stops first.
    pub(super) async fn until<T>(&self, look: impl FnMut() -> Option<T>) -> Option<T> {
        self.stopping.run_until_cancelled(self.node.until(look)).await.flatten()
    }

    /// Runs `work` while the store enforces this version. `None` if that ends first.
    pub(super) async fn during<T>(&self, version: u64, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.until(|| (self.version() != version).then_some(())) => None,
            outcome = work => Some(outcome),
        }
    }

    /// Runs a scan that sets `has_moved` at each key, and reports it while it hangs. Any other failure says more.
    pub(super) async fn watch<T>(&self, work: Work, has_moved: &AtomicBool, scan: impl Future<Output = T>) -> T {
        let mut scan = std::pin::pin!(scan);
        let mut is_reported = false;
        loop {
            if let Ok(outcome) = timeout(SCAN_PATIENCE, &mut scan).await {
                return outcome;
            }
            let hangs = !has_moved.swap(false, Ordering::Relaxed);
            if hangs && !self.is_failing(work) {
                let handoff = if let Work::Copy = work { "Copy" } else { "Delete" };
                let text = format!(
                    "this store's `Handoff::{handoff}` has neither ended nor come to another key for over \
                     {SCAN_PATIENCE:?}: check its disk, or restart it"
                );
                self.report(work, Some(text));
                is_reported = true;
            } else if !hangs && std::mem::take(&mut is_reported) {
                self.report(work, None);
            }
        }
    }

    pub(super) async fn hand_off(&self, handoff: Handoff) -> Result<(), String> {
        match AssertUnwindSafe(async { (self.application)(handoff).await }).catch_unwind().await {
            Ok(outcome) => outcome.map_err(|error| display_chain(&*error)),
            Err(_panic) => Err("the handoff has panicked".to_owned()),
        }
    }
}
