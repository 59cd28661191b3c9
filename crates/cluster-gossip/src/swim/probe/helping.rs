//! Probing on behalf of others, and what a helper's answer is worth.
//!
//! A helper could lie, and hide a death for ever. So its report alone counts only for a short time. If no other helper
//! hears the member then, it is suspected, and proves with a signed refutation that it lives.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::Prober;
use super::round::{Cause, Round, Stage};
use crate::sites;
use crate::swim::output::Output;
use crate::wire::DatagramKind;

/// How soon a member that answers others, but not this node, is probed again; and after how long the link to it is
/// given up. Its path has died, although both ends are alive.
const BAD_PATH_RETRY: Duration = Duration::from_secs(1);
const BAD_PATH_TIMEOUT: Duration = Duration::from_secs(3);

impl Prober<'_> {
    /// Probes the target on behalf of `asker`. The result is sent before the asker's own deadline, so that a nack
    /// arrives in time to say "I am healthy, the target is not".
    pub(crate) fn help(&mut self, now: Instant, asker: &NodeId, seq: u64, target: &NodeId) {
        if !self.shared.view.is_live(target) {
            reachable!(sites::NOBODY_TO_ASK);
            // The target is not alive as far as this node knows. Say so at once, so that the asker does not blame
            // itself.
            return self.gossip().send(now, asker, DatagramKind::Nack, seq, None);
        }
        let timeout = self.probe_policy(now).timeout(target).min(self.shared.config.probe_timeout.mul_f64(0.8));
        let stage = Stage::Helping { deadline: now + timeout, asker: asker.clone(), seq };
        self.open_round(now, target, stage, Cause::Helping);
    }

    /// A helper says that the target has answered it. If that is believed, the round ends. Returns its target then, and
    /// when it began.
    pub(crate) fn note_relayed(&mut self, now: Instant, seq: u64, helper: &NodeId) -> Option<(NodeId, Instant)> {
        let Some(Round { stage: Stage::Indirect(indirect), target, started, .. }) = self.state.rounds.get_mut(seq)
        else {
            return None;
        };
        let target = target.clone();
        let began = *started;
        let asked = indirect.asked;
        if !indirect.silent.remove(helper) {
            return None;
        }
        // If the target is a suspect, this helper may be the only way for it to hear of that.
        self.gossip().send_accusation(now, helper, &target);
        let known = self.shared.view.get_mut(&target)?;
        let alone_until = known.ensure_contact().note_vouched(helper, began, self.shared.config.budget.period());
        if alone_until.is_none_or(|until| self.probe_policy(now).believes_one_helper(&target, asked, until)) {
            reachable!(sites::ANSWERED_THROUGH_ANOTHER);
            self.state.rounds.remove(seq);
            return Some((target, began));
        }
        if let Some(Round { stage: Stage::Indirect(indirect), .. }) = self.state.rounds.get(seq) {
            // Either the helper lies or the other answers were lost, so they get a second chance.
            for other in indirect.silent.clone() {
                self.gossip().send(now, &other, DatagramKind::PingReq, seq, Some(&target));
            }
            self.gossip().send(now, &target, DatagramKind::Ping, seq, None);
        }
        None
    }

    /// Others hear a member that this node is linked to but does not hear. If that happens a few times in a row, the
    /// path is at fault and not packet loss.
    pub(crate) fn note_bad_path(&mut self, now: Instant, target: &NodeId, began: Instant) {
        if !self.shared.links.has(target) {
            return;
        }
        let Some(contact) = self.shared.view.contact_mut(target) else { return };
        let since = *contact.bad_path_since.get_or_insert(began);
        if now.since(since) >= BAD_PATH_TIMEOUT {
            reachable!(sites::PATH_DIED);
            contact.bad_path_since = None;
            self.shared.outbox.emit(Output::Disconnect { node: target.clone() });
        } else {
            self.shared.plan.note_given_turn(now, target, BAD_PATH_RETRY);
        }
    }
}
