//! Keeping this node's standing up to date, with further pings where the scheduled ones are too few.

use cluster_types::{Instant, NodeId, State};

use super::Prober;
use crate::swim::standing::quorum::{StandingCheck, StandingContext};
use crate::wire::Update;

impl Prober<'_> {
    /// Handles a statement about this node. If it is an accusation, its accuser does not hear this node. An accusation
    /// that was refuted may still be circulating and is ignored, unless it comes over the accuser's own link: then the
    /// accuser has not heard the refutation either.
    pub(crate) fn note_accused(&mut self, now: Instant, accusation: &Update, from: &NodeId) {
        let Update { claim, vote, .. } = accusation;
        let by = vote.as_ref().map_or(from, |vote| &vote.accuser);
        let is_accusation = matches!(claim.state, State::Suspect | State::Failed) && claim.life == self.shared.own.life;
        if !is_accusation || (claim.incarnation < self.shared.own.incarnation && by != from) {
            return;
        }
        let is_verdict = claim.state == State::Failed && claim.incarnation >= self.shared.own.incarnation;
        if self.shared.quorum.note_accused(now, by, is_verdict, self.shared.config.observers * 2) {
            self.judge_standing(now, false);
        }
    }

    /// Judges this node's standing from the known answers. If it `asks`, and the standing is kept, pings more members.
    pub(crate) fn judge_standing(&mut self, now: Instant, asks: bool) {
        let observers = self.shared.plan.observers_of(&self.shared.own.node);
        let is_deaf = self.shared.isolation.is_deaf(now);
        let context = StandingContext {
            now,
            config: &self.shared.config,
            view: &self.shared.view,
            links: &self.shared.links,
            observers,
            is_deaf,
        };
        let StandingCheck { needed, is_catching_up } = self.shared.quorum.judge(&context);
        if is_catching_up {
            // The news missed meanwhile is fetched from one member after another.
            self.shared.timers.next_sync = self.shared.timers.next_sync.min(now + self.shared.config.budget.period());
        }
        if asks {
            for node in &self.shared.quorum.take_ping_targets(&context, needed) {
                self.ping(now, node);
            }
        }
    }
}
