//! Problems that an application or a library adds to its node's health. They are stored, not asked for, so health
//! answers even while their owner hangs.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use cluster_types::internal::sync::Mutex;

use super::{Problem, ProblemKind};

/// What a reported problem does to its node's probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub enum Severity {
    /// Nothing: it is only listed.
    #[default]
    Warning,
    /// The node is not ready.
    Unready,
    /// The node is not live either, so its supervisor restarts it.
    Fatal,
}

/// A place for one problem in a node's health. Clones share it, and the problem goes with the last of them. It does not
/// keep the node alive.
///
/// ```
/// use cluster_manager::health::{ProblemKind, Severity};
/// use cluster_manager::Cluster;
///
/// const STORE_DOWN: ProblemKind = ProblemKind::new("store_down");
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let store = cluster.problem_slot(STORE_DOWN);
/// store.set(Severity::Unready, "the store refuses connections: see its log");
/// let health = cluster.health().await;
/// assert!(!health.is_ready() && health.diagnose().iter().any(|problem| problem.kind == STORE_DOWN));
///
/// drop(store);
/// assert!(cluster.health().await.is_ready());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ProblemSlot {
    kind: ProblemKind,
    content: Arc<Content>,
}

type Content = Mutex<Option<(Severity, Problem)>>;

impl ProblemSlot {
    /// Reports the problem, in place of the last one. The text should say what is wrong and what to do. Everyone who
    /// may read the node's admin interface sees it.
    pub fn set(&self, severity: Severity, text: impl Into<String>) {
        *self.content.lock() = Some((severity, self.kind.with(text)));
    }

    /// Withdraws the problem.
    pub fn clear(&self) {
        *self.content.lock() = None;
    }
}

/// As `set`, for a text that may quote users' data.
pub fn set_private(slot: &ProblemSlot, severity: Severity, text: impl Into<String>) {
    *slot.content.lock() = Some((severity, Problem { is_private: true, ..slot.kind.with(text) }));
}

/// All slots of a node.
#[derive(Debug, Default)]
pub(crate) struct Slots(Mutex<Vec<Weak<Content>>>);

impl Slots {
    pub(crate) fn add(&self, kind: ProblemKind) -> ProblemSlot {
        let content = Arc::default();
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&content));
        ProblemSlot { kind, content }
    }

    /// The problems, and the highest of their severities. The most severe come first, and among equals the oldest slots.
    pub(crate) fn read(&self) -> (Vec<Problem>, Severity) {
        let mut problems: Vec<(Severity, Problem)> = Vec::new();
        for slot in self.0.lock().iter().filter_map(Weak::upgrade) {
            problems.extend(slot.lock().clone());
        }
        problems.sort_by_key(|(severity, _)| Reverse(*severity));
        let highest = problems.first().map_or(Severity::Warning, |(severity, _)| *severity);
        (problems.into_iter().map(|(_, problem)| problem).collect(), highest)
    }
}
