//! Probing on behalf of others, and what a helper's answer is worth.
//!
//! A helper could lie, and hide a death for ever. So its report alone counts only for a short time. If no other helper
//! hears the member then, it is suspected, and proves with a signed refutation that it lives.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::round::{Cause, Round, Stage};
use crate::sites;
use crate::swim::{Output, Swim};
use crate::wire::DatagramKind;

/// How soon a member that answers others, but not this node, is probed again; and after how long the link to it is
/// given up. Its path has died, although both ends are alive.
const BAD_PATH_RETRY: Duration = Duration::from_secs(1);
const BAD_PATH_TIMEOUT: Duration = Duration::from_secs(3);

impl Swim {
    /// Probes the target on behalf of `asker`. The result is sent before the asker's own deadline, so that a nack
    /// arrives in time to say "I am healthy, the target is not".
    pub(crate) fn handle_ping_req(&mut self, now: Instant, asker: &NodeId, seq: u64, target: &NodeId) {
        if *target == self.own.node || self.leaving.is_some() {
            return;
        }
        self.report_last_sign(now, asker, target);
        if !self.view.is_live(target) {
            reachable!(sites::NOBODY_TO_ASK);
            // The target is not alive as far as this node knows. Say so at once, so that the asker does not blame
            // itself.
            return self.send(now, asker, DatagramKind::Nack, seq, None);
        }
        let timeout = self.probe_policy(now).timeout(target).min(self.config.probe_timeout.mul_f64(0.8));
        let stage = Stage::Helping { deadline: now + timeout, asker: asker.clone(), seq };
        self.open_round(now, target, stage, Cause::Helping);
    }

    /// A helper says that the target has answered it.
    pub(crate) fn handle_relayed(&mut self, now: Instant, seq: u64, helper: &NodeId) {
        let Some(Round { stage: Stage::Indirect(indirect), target, started, .. }) = self.rounds.get_mut(seq) else {
            return;
        };
        let (target, began, asked) = (target.clone(), *started, indirect.asked);
        if !indirect.silent.remove(helper) {
            return;
        }
        // If the target is a suspect, this helper may be the only way for it to hear of that.
        self.send_accusation(now, helper, &target);
        let Some(known) = self.view.get_mut(&target) else { return };
        let alone_until = known.ensure_contact().note_vouched(helper, began, self.config.budget.period());
        if alone_until.is_none_or(|until| self.probe_policy(now).believes_one_helper(&target, asked, until)) {
            reachable!(sites::ANSWERED_THROUGH_ANOTHER);
            self.rounds.remove(seq);
            self.withdraw(now, &target);
            self.view.get_mut(&target).into_iter().for_each(|known| known.ensure_contact().note_indirect_sign(now));
            self.note_bad_path(now, &target, began);
        } else if let Some(Round { stage: Stage::Indirect(indirect), .. }) = self.rounds.get(seq) {
            // Either the helper lies or the other answers were lost, so they get a second chance.
            for other in indirect.silent.clone() {
                self.send(now, &other, DatagramKind::PingReq, seq, Some(&target));
            }
            self.send(now, &target, DatagramKind::Ping, seq, None);
        }
    }

    /// Others hear a member that this node is linked to but does not hear. If that happens a few times in a row, the
    /// path is at fault and not packet loss.
    fn note_bad_path(&mut self, now: Instant, target: &NodeId, began: Instant) {
        if !self.links.has(target) {
            return;
        }
        let Some(contact) = self.view.contact_mut(target) else { return };
        let since = *contact.bad_path_since.get_or_insert(began);
        if now.since(since) >= BAD_PATH_TIMEOUT {
            reachable!(sites::PATH_DIED);
            contact.bad_path_since = None;
            self.outbox.emit(Output::Disconnect { node: target.clone() });
        } else {
            self.plan.note_given_turn(now, target, BAD_PATH_RETRY);
        }
    }
}
