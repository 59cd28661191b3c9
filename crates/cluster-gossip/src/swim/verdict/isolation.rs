//! What a node does while it hears no member, and when it hears one again.

use std::sync::Arc;

use cluster_sites::reachable;
use cluster_types::{Claim, Instant, NodeId, State};

use super::Verdicts;
use crate::sites;
use crate::swim::known::isolation::Reconnection;
use crate::swim::known::links::any_of;
use crate::swim::known::records::Arrival;
use crate::swim::probe::round::Cause;

impl Verdicts<'_> {
    /// Done once a period. With few members left, their turns are seconds apart, and those of suspects are lost: the
    /// node must not take that for its own isolation.
    pub(crate) fn check_isolation(&mut self, now: Instant) {
        if self.shared.isolation.is_deaf(now) {
            for node in &self.shared.links.live(&self.shared.view) {
                self.prober().start_round(now, node, Cause::Sweep);
            }
            return;
        }
        if self.shared.view.live() > 0 && !self.shared.is_out_of_touch(now) {
            self.shared.quorum.note_in_touch();
        }
        if !self.shared.view.suspects().is_empty()
            && now.since(self.shared.isolation.last_heard()) >= self.shared.config.budget.period() / 2
        {
            let mut healthy = self.shared.links.live(&self.shared.view);
            healthy.retain(|node| !self.shared.view.is_suspect(node));
            if let Some(node) = any_of(&healthy, &mut self.shared.draws) {
                self.prober().start_round(now, &node, Cause::Sweep);
            }
        }
        let unshared: Vec<NodeId> = self.shared.isolation.unshared().cloned().collect();
        if self.shared.isolation.is_time_to_share(now) {
            for node in &unshared {
                self.share(now, node);
            }
        } else if self.probe_unshared(now) {
            self.gossip().sync_with_any(now);
        }
    }

    /// Probes the linked members about which this node has an unshared conclusion. Returns whether there are others.
    fn probe_unshared(&mut self, now: Instant) -> bool {
        let (linked, others): (Vec<NodeId>, Vec<NodeId>) =
            self.shared.isolation.unshared().cloned().partition(|node| self.shared.links.has(node));
        for node in &linked {
            self.prober().start_round(now, node, Cause::Sweep);
        }
        !others.is_empty()
    }

    /// A packet has come from a node.
    pub(crate) fn note_heard_from(&mut self, now: Instant, from: &NodeId) {
        let Some(back) = self.shared.isolation.note_heard(now) else { return };
        if back == Reconnection::AfterDeafness {
            // Probes and dials that no member could answer say nothing about their targets.
            self.prober().cancel_own_rounds();
            self.shared.links.forget_failed_dials();
            let is_pair = self.shared.view.live() == 1;
            for known in self.shared.view.iter_mut() {
                let is_unshared = self.shared.isolation.is_unshared(known.member.node());
                let Some(contact) = known.contact_mut() else { continue };
                contact.waiting_since = None;
                contact.missed_since = None;
                if is_unshared && !is_pair {
                    contact.suspicion.clear();
                }
            }
            self.gossip().sync_with(now, from);
        }
        self.probe_unshared(now);
    }

    /// A peer has stated a claim. If it accuses a member that this node has accused alone, the accusation is a common one
    /// from now on. If it lists that member as alive, that counts unless this node can ask the member itself.
    pub(crate) fn reconcile_unshared(&mut self, now: Instant, claim: &Claim, arrival: Arrival) {
        let node = &claim.node;
        let is_unshared = |held: &&Claim| held.life == claim.life && self.shared.isolation.is_unshared(node);
        let Some(held) = self.shared.view.claim(node).filter(is_unshared) else { return };
        match claim.state {
            State::Alive if arrival != Arrival::Single && !self.shared.links.has(node) && !claim.supersedes(held) => {
                self.withdraw(now, node);
            }
            State::Suspect | State::Failed if claim.incarnation == held.incarnation && claim.state >= held.state => {
                self.share(now, node);
            }
            _ => {}
        }
    }

    /// Takes back what this node has concluded alone about a member, if anything.
    pub(crate) fn withdraw(&mut self, now: Instant, node: &NodeId) {
        if !self.shared.isolation.clear_unshared(node) {
            return;
        }
        let Some(member) = self.shared.view.get(node).map(|known| Arc::clone(&known.member)) else { return };
        reachable!(sites::TAKEN_BACK);
        self.members().set_record(now, Claim { state: State::Alive, ..member.claim.clone() }, Some(&member));
        self.shared.links.forget_failed_dial(node);
        self.prober().cancel_own_rounds_about(node);
        self.shared.unproven.ask_soon(now);
        self.members().publish_with(now, node, None, true);
    }
}
