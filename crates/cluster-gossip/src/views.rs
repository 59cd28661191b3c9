//! Views: the set of present members as a whole, with an id, and its changes in batches.
//!
//! An application that moves data on every change wants one change for a rack that loses power, not one per machine.
//! The verdicts on members that died together are up to a probe period apart, but all of them are suspected by the time
//! of the first. So a batch with a failure stays open while other members are suspected. The idea is that of Rapid's
//! multi-process cut detection (Suresh et al., 2018), without its consensus: nodes usually report the same batches, but
//! are not guaranteed to.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use cluster_types::{Claim, Instant, Life, NodeId, Seed, State};

/// Identifies the set of processes that are alive, suspected or away. Nodes with the same set have the same id.
/// Suspicions and metadata do not change it; a restart does. It is a 64-bit hash: ids have no order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ViewId(u64);

impl ViewId {
    /// The id of a set of processes, in any order.
    pub fn of<'a>(processes: impl IntoIterator<Item = (&'a NodeId, Life)>) -> Self {
        let hash = |(node, life): (&NodeId, Life)| Seed::new(0).derive(node.as_str(), life.get()).draw(0);
        Self(processes.into_iter().map(hash).fold(0, u64::wrapping_add))
    }

    /// The id as a number, to send to another node.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The difference between two views. Each list is sorted. Apply `failed` and `left` first: a member that has restarted
/// is in one of them and in `joined`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ViewChange {
    /// Members that are new, or back.
    pub joined: Vec<NodeId>,
    /// Members whose process is gone without notice.
    pub failed: Vec<NodeId>,
    /// Members whose process has ended after a graceful leave.
    pub left: Vec<NodeId>,
    /// The view after the change.
    pub view: ViewId,
}

/// Collects changes of members into [`ViewChange`]s, beginning with an empty view. Sans-IO.
#[derive(Debug)]
pub struct ViewBatcher {
    window: Duration,
    hold: Duration,
    /// The view that was last reported.
    reported: BTreeMap<NodeId, Life>,
    /// The members that differ from it, with their present process if there is one.
    pending: BTreeMap<NodeId, Option<Life>>,
    /// The reported processes that have announced their end.
    leaving: BTreeSet<NodeId>,
    suspects: BTreeSet<NodeId>,
    /// When the first pending difference arose.
    opened: Instant,
}

impl ViewBatcher {
    /// A batch closes `window` after its first change. If it contains a failure and members are still suspected, it
    /// stays open for up to `hold` longer.
    #[must_use]
    pub const fn new(window: Duration, hold: Duration) -> Self {
        Self {
            window,
            hold,
            reported: BTreeMap::new(),
            pending: BTreeMap::new(),
            leaving: BTreeSet::new(),
            suspects: BTreeSet::new(),
            opened: Instant::ORIGIN,
        }
    }

    /// Takes the latest claim about a member.
    pub fn handle_claim(&mut self, now: Instant, claim: &Claim) {
        let Claim { node, life, state, .. } = claim;
        include(&mut self.suspects, node, *state == State::Suspect);
        if self.reported.get(node) == Some(life) {
            include(&mut self.leaving, node, state.is_leave());
        }
        self.set(now, node, state.keeps_its_place().then_some(*life));
    }

    /// A member is no longer listed.
    pub fn handle_forgotten(&mut self, now: Instant, node: &NodeId) {
        self.suspects.remove(node);
        self.set(now, node, None);
    }

    /// Takes the latest claims about all members. Those without one are gone.
    pub fn handle_snapshot<'a>(&mut self, now: Instant, claims: impl IntoIterator<Item = &'a Claim>) {
        let mut gone: BTreeSet<NodeId> = self.reported.keys().chain(self.pending.keys()).cloned().collect();
        self.suspects.clear();
        for claim in claims {
            gone.remove(&claim.node);
            self.handle_claim(now, claim);
        }
        gone.iter().for_each(|node| self.set(now, node, None));
    }

    fn set(&mut self, now: Instant, node: &NodeId, life: Option<Life>) {
        if self.pending.is_empty() {
            self.opened = now;
        }
        if self.reported.get(node).copied() == life {
            self.pending.remove(node);
        } else {
            self.pending.insert(node.clone(), life);
        }
    }

    /// When [`poll_change`](Self::poll_change) has a change; [`Instant::END`] if there is none to come.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        if self.pending.is_empty() {
            return Instant::END;
        }
        let has_failed = |node| self.reported.contains_key(node) && !self.leaving.contains(node);
        let more_may_fail = !self.suspects.is_empty() && self.pending.keys().any(has_failed);
        self.opened + self.window + if more_may_fail { self.hold } else { Duration::ZERO }
    }

    /// Closes the batch if it is due.
    pub fn poll_change(&mut self, now: Instant) -> Option<ViewChange> {
        if now < self.next_deadline() {
            return None;
        }
        let (mut joined, mut failed, mut left) = (Vec::new(), Vec::new(), Vec::new());
        for (node, life) in std::mem::take(&mut self.pending) {
            if self.reported.remove(&node).is_some() {
                let ended = if self.leaving.remove(&node) { &mut left } else { &mut failed };
                ended.push(node.clone());
            }
            if let Some(life) = life {
                self.reported.insert(node.clone(), life);
                joined.push(node);
            }
        }
        let view = ViewId::of(self.reported.iter().map(|(node, life)| (node, *life)));
        Some(ViewChange { joined, failed, left, view })
    }
}

fn include(set: &mut BTreeSet<NodeId>, node: &NodeId, included: bool) {
    if included {
        set.insert(node.clone());
    } else {
        set.remove(node);
    }
}
