//! When a node that has started knows its cluster.
//!
//! A list of all members is not enough. It carries neither long metadata nor the proofs of members that are down, and a
//! node without those would give keys to other owners than the rest does. So the first list is followed by a short wait.

use cluster_types::{Instant, NodeId, State};

use crate::swim::{Output, Swim};

#[derive(Debug, Default)]
pub(crate) enum FirstView {
    #[default]
    Unlisted,
    Completing {
        until: Instant,
        /// The live members that were listed without their metadata.
        awaited: Vec<NodeId>,
        /// The seeds that have let this node in.
        joins: Vec<NodeId>,
    },
    Whole,
}

impl FirstView {
    pub(crate) const fn next_deadline(&self) -> Instant {
        if let Self::Completing { until, .. } = self { *until } else { Instant::END }
    }
}

impl Swim {
    /// Whether this node is learning its cluster, or has listed this peer as alive for less than a failure timeout. Its
    /// first list may have come from a node that had only just started too.
    pub(crate) fn has_just_met(&self, now: Instant, peer: &NodeId) -> bool {
        let is_old = |since| now.since(since) >= self.config.budget.total();
        !self.has_whole_view() || !self.view.get(peer).is_some_and(|known| is_old(known.member.since))
    }

    /// This node lists all members that a peer lists. That peer is `seed` if it has answered a join.
    pub(crate) fn note_whole_list(&mut self, now: Instant, seed: Option<&NodeId>) {
        if matches!(self.first_view, FirstView::Unlisted) {
            let awaited = self.view.lacking().iter().cloned().collect();
            self.first_view =
                FirstView::Completing { until: now + self.config.budget.period(), awaited, joins: Vec::new() };
        }
        match (&mut self.first_view, seed.cloned()) {
            (FirstView::Completing { joins, .. }, seed) => joins.extend(seed),
            (_, Some(via)) => self.outbox.emit(Output::Joined { via }),
            (_, None) => {}
        }
        self.complete_first_view(now);
    }

    /// Ends the wait if nothing is missing any more, or its time is up.
    pub(crate) fn complete_first_view(&mut self, now: Instant) {
        let FirstView::Completing { until, awaited, joins } = &self.first_view else { return };
        let has_keys = |node: &NodeId| self.view.claim(node).is_some_and(|claim| claim.state != State::Left);
        let is_incomplete = awaited.iter().any(|node| self.view.lacking().contains(node))
            || self.parked.has_away_member()
            || self.incomplete_down_members().any(has_keys);
        if now >= *until || !is_incomplete {
            joins.iter().for_each(|via| self.outbox.emit(Output::Joined { via: via.clone() }));
            self.first_view = FirstView::Whole;
        }
    }
}
