//! What a member's health and log say about the layout.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use tokio::time::{Instant, timeout_at};

use crate::node::Node;
use crate::protocol::layout::{Layout, Phase};
use crate::protocol::notice::Notices;
use crate::protocol::progress::obstacles;

/// How long something may hold up a change before it is reported. A restart or a late announcement takes less.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// One problem, which is logged when its text changes.
#[derive(Debug)]
struct Report {
    kind: ProblemKind,
    slot: ProblemSlot,
    text: Option<String>,
}

impl Report {
    fn new(cluster: &Cluster, kind: ProblemKind) -> Self {
        Self { kind, slot: cluster.problem_slot(kind), text: None }
    }

    fn set(&mut self, text: Option<String>) {
        if text == self.text {
            return;
        }
        match &text {
            None => self.slot.clear(),
            Some(text) => {
                // Every member lacks the layout for a moment after its start.
                if self.kind != ProblemKind::LAYOUT_MISSING {
                    tracing::warn!(problem = %self.kind, "{text}");
                }
                self.slot.set(Severity::Warning, text);
            }
        }
        self.text = text;
    }
}

#[derive(Debug)]
pub(crate) struct Monitor {
    missing: Report,
    conflict: Report,
    empty: Report,
    stalled: Report,
}

impl Monitor {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            missing: Report::new(cluster, ProblemKind::LAYOUT_MISSING),
            conflict: Report::new(cluster, ProblemKind::LAYOUT_CONFLICT),
            empty: Report::new(cluster, ProblemKind::STORE_EMPTY),
            stalled: Report::new(cluster, ProblemKind::LAYOUT_STALLED),
        }
    }

    /// Returns when the node has stopped.
    pub(crate) async fn run(mut self, node: &Node) {
        let mut stalls_at = None;
        while !node.stopped.is_cancelled() {
            let (layout, notices) = (node.layout(), node.notices());
            let stall = layout.as_ref().and_then(|layout| stall(layout, &notices));
            let now = Instant::now();
            stalls_at = stall.is_some().then(|| stalls_at.unwrap_or(now + PATIENCE));
            let due = stalls_at.filter(|at| now < *at);
            self.missing.set(layout.is_none().then(|| MISSING.to_owned()));
            self.conflict.set(conflict(layout.as_ref(), &notices));
            self.empty.set(layout.as_ref().and_then(|layout| empty(layout, &notices)));
            self.stalled.set(stall.filter(|_| due.is_none()));
            node.counts.is_stalled.store(self.stalled.text.is_some(), Ordering::Relaxed);
            let changed = node.until(|| (node.layout() != layout || node.notices() != notices).then_some(()));
            match due {
                Some(due) => drop(timeout_at(due, changed).await),
                None => drop(changed.await),
            }
        }
    }
}

const MISSING: &str = "no layout is known, so reads and writes fail: start the stores that have it, or run \
     `cluster layout create` once if they are new";

fn conflict(layout: Option<&Layout>, notices: &Notices) -> Option<String> {
    let mut ids = notices.ids();
    ids.extend(layout.map(Layout::id));
    let holders = |id| {
        let stores = notices.0.iter().filter(|(_, notice)| notice.id == Some(id)).map(|(name, _)| name.as_str());
        let this_node = layout.filter(|layout| layout.id() == id).map(|_| "this node");
        format!("{id} at {}", Vec::from_iter(stores.chain(this_node)).join(", "))
    };
    (ids.len() > 1).then(|| {
        format!(
            "layouts were created separately ({}): stop all nodes and clients that have the wrong one, and remove their \
             layout files",
            Vec::from_iter(ids.into_iter().map(holders)).join("; ")
        )
    })
}

fn empty(layout: &Layout, notices: &Notices) -> Option<String> {
    let stores = notices.0.iter().filter(|(name, notice)| {
        layout.last_ring().named(name).is_some_and(|store| store.disk != notice.disk) && !layout.has(notice.disk)
    });
    let names = Vec::from_iter(stores.map(|(name, _)| name.as_str()));
    let first = names.first()?;
    Some(format!(
        "the layout names another disk for {}, so some keys lack a replica: mount the right disk, or run \
         `cluster layout apply --replace {first}`",
        names.join(", ")
    ))
}

fn stall(layout: &Layout, notices: &Notices) -> Option<String> {
    let obstacles = Some(obstacles(layout, notices)).filter(|obstacles| !obstacles.is_empty())?.join("; ");
    let remedy = match layout.phase() {
        Phase::Copying => format!(", or run `cluster layout abandon --if-version {}`", layout.version()),
        _ => String::new(),
    };
    Some(format!("the change of the layout cannot finish {} ({obstacles}): restore the stores{remedy}", layout.phase()))
}
