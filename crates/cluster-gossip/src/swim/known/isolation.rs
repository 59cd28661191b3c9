//! How isolated this node is, and what it has concluded while it heard nobody.
//!
//! Such a node cannot tell whether the others are gone or it is cut off. So its conclusions stay unshared, and
//! need no refutation to be withdrawn.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_failure::PauseBudget;
use cluster_types::{Instant, NodeId};

/// How isolated a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IsolationLevel {
    /// It has heard a member within two periods.
    InContact,
    /// It has not. It says so in its datagrams, and counts no vote but its own.
    Deaf,
    /// Nor within half the failure timeout and a period. It tells its application.
    Isolated,
}

/// What the first packet after a silence calls for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reconnection {
    /// This node was deaf: what it has counted meanwhile says nothing about the others.
    AfterDeafness,
    /// It has unshared conclusions from a short silence.
    WithUnshared,
}

#[derive(Debug)]
pub(crate) struct Isolation {
    budget: PauseBudget,
    last_heard: Instant,
    /// When the members that it hears again have had the time to tell what it has missed.
    caught_up_at: Instant,
    is_reported: bool,
    unshared: BTreeSet<NodeId>,
    /// When these become conclusions like any other. `None` until a member is heard after the latest of them.
    share_at: Option<Instant>,
}

impl Isolation {
    pub(crate) const fn new(now: Instant, budget: PauseBudget) -> Self {
        let unshared = BTreeSet::new();
        Self { budget, last_heard: now, caught_up_at: Instant::ORIGIN, is_reported: false, unshared, share_at: None }
    }

    pub(crate) fn level(&self, now: Instant) -> IsolationLevel {
        if now >= self.isolated_at() {
            IsolationLevel::Isolated
        } else if now >= self.last_heard + self.budget.period() * 2 {
            IsolationLevel::Deaf
        } else {
            IsolationLevel::InContact
        }
    }

    pub(crate) fn is_deaf(&self, now: Instant) -> bool {
        self.level(now) >= IsolationLevel::Deaf
    }

    fn isolated_at(&self) -> Instant {
        self.last_heard + self.budget.total() / 2 + self.budget.period()
    }

    pub(crate) const fn last_heard(&self) -> Instant {
        self.last_heard
    }

    pub(crate) const fn caught_up_at(&self) -> Instant {
        self.caught_up_at
    }

    /// A member that is not `alive` is heard after `silence`. Returns whether it was cut off, and so may know better
    /// about the others.
    pub(crate) fn note_suspect_heard(&mut self, now: Instant, silence: Duration) -> bool {
        let is_back = silence >= self.budget.period() * 2;
        if is_back {
            self.caught_up_at = self.caught_up_at.max(now + self.budget.period());
        }
        is_back
    }

    /// When [`poll_report`](Self::poll_report) has something to say, unless a member is heard.
    pub(crate) fn report_at(&self) -> Instant {
        if self.is_reported { Instant::END } else { self.isolated_at() }
    }

    /// The length of the silence, once when it has become an isolation.
    pub(crate) fn poll_report(&mut self, now: Instant) -> Option<Duration> {
        let is_due = now >= self.report_at();
        self.is_reported |= is_due;
        is_due.then(|| now.since(self.last_heard))
    }

    /// A node was heard. After any deafness, refutations may have been missed; only conclusions call for more.
    pub(crate) fn note_heard(&mut self, now: Instant) -> Option<Reconnection> {
        let was_deaf = self.is_deaf(now);
        (self.last_heard, self.is_reported) = (now, false);
        if was_deaf {
            self.caught_up_at = now + self.budget.total() / 2;
        }
        if self.unshared.is_empty() || (!was_deaf && self.share_at.is_some()) {
            return None;
        }
        self.share_at = Some(now + self.budget.total());
        Some(if was_deaf { Reconnection::AfterDeafness } else { Reconnection::WithUnshared })
    }

    /// This node was stopped for `gap`.
    pub(crate) fn shift(&mut self, now: Instant, gap: Duration) {
        self.last_heard = (self.last_heard + gap).min(now);
        self.share_at = self.share_at.map(|at| at + gap);
    }

    /// The record of a member is about to become a conclusion that this node keeps to itself.
    pub(crate) fn mark_unshared(&mut self, node: &NodeId) {
        self.unshared.insert(node.clone());
        self.share_at = None;
    }

    /// The record of a member is no longer such a conclusion. Returns whether it was.
    pub(crate) fn clear_unshared(&mut self, node: &NodeId) -> bool {
        self.unshared.remove(node)
    }

    pub(crate) fn is_unshared(&self, node: &NodeId) -> bool {
        self.unshared.contains(node)
    }

    pub(crate) fn unshared(&self) -> impl Iterator<Item = &NodeId> {
        self.unshared.iter()
    }

    /// Whether the other members have had the failure timeout to contradict the unshared conclusions.
    pub(crate) fn is_time_to_share(&self, now: Instant) -> bool {
        self.share_at.is_some_and(|at| now >= at)
    }
}
