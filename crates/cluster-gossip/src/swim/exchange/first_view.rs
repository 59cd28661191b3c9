//! The end of the wait for the first whole view, which completes a join.

use cluster_types::{Instant, NodeId, State};

use super::Exchange;
use crate::swim::known::first_view::FirstView;
use crate::swim::output::Output;

impl Exchange<'_> {
    /// This node lists all members that a peer lists. That peer is `seed` if it has answered a join.
    pub(super) fn note_whole_list(&mut self, now: Instant, seed: Option<&NodeId>) {
        if matches!(self.shared.first_view, FirstView::Unlisted) {
            let awaited = self.shared.view.lacking().iter().cloned().collect();
            self.shared.first_view =
                FirstView::Completing { until: now + self.shared.config.budget.period(), awaited, joins: Vec::new() };
        }
        match (&mut self.shared.first_view, seed.cloned()) {
            (FirstView::Completing { joins, .. }, seed) => joins.extend(seed),
            (_, Some(via)) => self.shared.outbox.emit(Output::Joined { via }),
            (_, None) => {}
        }
        self.complete_first_view(now);
    }

    /// Ends the wait if nothing is missing any more, or its time is up.
    pub(crate) fn complete_first_view(&mut self, now: Instant) {
        let FirstView::Completing { until, awaited, joins } = &self.shared.first_view else { return };
        let has_keys = |node: &NodeId| self.shared.view.claim(node).is_some_and(|claim| claim.state != State::Left);
        let is_incomplete = awaited.iter().any(|node| self.shared.view.lacking().contains(node))
            || self.trust.has_parked_away_member()
            || self.shared.incomplete_down_members().any(has_keys);
        if now >= *until || !is_incomplete {
            for via in joins {
                self.shared.outbox.emit(Output::Joined { via: via.clone() });
            }
            self.shared.first_view = FirstView::Whole;
        }
    }
}
