//! Verdicts of other members: they count as a suspicion, and are believed once they are confirmed.

use std::time::Duration;

use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::Verdicts;
use crate::swim::known::records::Arrival;

/// The member that reports a verdict.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reporter<'a> {
    node: &'a NodeId,
    /// How long the accused member has to refute, before this node believes the verdict without evidence of its own.
    time_to_refute: Duration,
}

impl<'a> Reporter<'a> {
    /// In a list, a verdict comes without its votes, and only as often as views are compared. So its subject has longer
    /// to refute it.
    pub(crate) fn new(node: &'a NodeId, arrival: Arrival, pause_budget: Duration) -> Self {
        Self { node, time_to_refute: if arrival == Arrival::Single { pause_budget / 2 } else { pause_budget } }
    }
}

/// Whether a claim is another member's verdict on a process that is live here. It may be the mistake of an isolated
/// member, so it is merged as a suspicion, which is gossiped and can be refuted.
pub(crate) fn is_reported_verdict(claim: &Claim, known: &Member) -> bool {
    claim.state == State::Failed && known.state().is_live() && known.claim.life == claim.life
}

impl Verdicts<'_> {
    /// `reporter` says that a member has failed. This node believes it unless the member refutes it in time.
    /// If nothing confirms the verdict, that time is much longer.
    pub(crate) fn handle_reported_verdict(&mut self, now: Instant, incoming: &Claim, reporter: Reporter<'_>) {
        let assessment = self.shared.assessment(now, &incoming.node);
        let has_confirming_vote =
            assessment.is_some_and(|it| it.confirms_report(reporter.node, reporter.time_to_refute));
        let Some(known) = self.shared.view.get_mut(&incoming.node) else { return };
        let held = known.claim();
        if (held.state, held.life, held.incarnation) == (State::Suspect, incoming.life, incoming.incarnation) {
            let suspicion = &mut known.ensure_contact().suspicion;
            if suspicion.reporters.len() < 2 && !suspicion.reporters.contains(reporter.node) {
                suspicion.reporters.push(reporter.node.clone());
            }
            let is_confirmed = has_confirming_vote || suspicion.reporters.len() >= 2;
            let wait = if is_confirmed { reporter.time_to_refute } else { self.shared.config.budget.total() * 6 };
            let at = *suspicion.began.get_or_insert(now) + wait;
            suspicion.believed_at = Some(suspicion.believed_at.map_or(at, |known| known.min(at)));
            suspicion.judge_at = Instant::ORIGIN;
            self.shared.timers.judge_by(at);
            self.shared.timers.judge_soon(now);
            if !is_confirmed {
                // Another member may know more.
                self.shared.timers.sync_soon(now, &mut self.shared.draws);
            }
        }
    }
}
