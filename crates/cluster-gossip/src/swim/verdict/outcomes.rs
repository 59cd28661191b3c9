//! What the outcome of a probe round says about its target. The prober runs the rounds, and never votes itself.

use cluster_types::{Instant, NodeId};

use super::Verdicts;
use crate::swim::probe::indirect::Unanswered;

impl Verdicts<'_> {
    /// Advances every round whose deadline has passed, and accuses the targets that nobody has heard.
    pub(crate) fn advance_rounds(&mut self, now: Instant) {
        for seq in self.prober.due_rounds(now) {
            match self.prober().advance_round(now, seq) {
                Some(Unanswered::Own { target, since, helpers, calls_for_sweep }) => {
                    self.accuse(now, &target, since, helpers);
                    if calls_for_sweep {
                        self.prober().sweep(now);
                    }
                }
                Some(Unanswered::Helping { target, since }) => self.note_missed(now, &target, since),
                None => {}
            }
        }
    }

    /// Tells `asker` of a sign of life that it may have missed, and probes the target on its behalf.
    pub(crate) fn handle_ping_req(&mut self, now: Instant, asker: &NodeId, seq: u64, target: &NodeId) {
        if *target == self.shared.own.node || self.shared.leaving.is_some() {
            return;
        }
        self.report_last_sign(now, asker, target);
        self.prober().help(now, asker, seq, target);
    }

    /// A helper says that the target has answered it. If that is believed, it is a sign of life.
    pub(crate) fn handle_relayed(&mut self, now: Instant, seq: u64, helper: &NodeId) {
        let Some((target, began)) = self.prober().note_relayed(now, seq, helper) else { return };
        self.withdraw(now, &target);
        if let Some(known) = self.shared.view.get_mut(&target) {
            known.ensure_contact().note_indirect_sign(now);
        }
        self.prober().note_bad_path(now, &target, began);
    }
}
