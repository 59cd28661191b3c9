//! What a node does while it hears no member, and when it hears one again.

use std::sync::Arc;

use cluster_sites::reachable;
use cluster_types::{Claim, Instant, NodeId, State};

use crate::sites;
use crate::swim::Swim;
use crate::swim::known::isolation::{IsolationLevel, Reconnection};
use crate::swim::known::links::any_of;
use crate::swim::known::records::Arrival;
use crate::swim::probe::round::Cause;

impl Swim {
    /// Whether this node has lost contact with all others: it has heard none of them for half the failure timeout and a
    /// period (4.15 s in `lan`), or has none left and has been in touch with no newcomer since it declared one failed by silence.
    #[must_use]
    pub fn is_isolated(&self, now: Instant) -> bool {
        match self.view.live() {
            0 => self.quorum.has_lost_contact(&self.view),
            _ => self.isolation.level(now) == IsolationLevel::Isolated,
        }
    }

    /// Whether the view may lack members only because this node is or was cut off: it is isolated, or has yet to check a
    /// verdict that it reached alone.
    #[must_use]
    pub fn is_out_of_touch(&self, now: Instant) -> bool {
        let is_failed = |node| self.view.claim(node).is_some_and(|claim| claim.state == State::Failed);
        self.is_isolated(now) || (self.view.live() > 0 && self.isolation.unshared().any(is_failed))
    }

    /// Done once a period. With few members left, their turns are seconds apart, and those of suspects are lost: the
    /// node must not take that for its own isolation.
    pub(crate) fn check_isolation(&mut self, now: Instant) {
        if self.isolation.is_deaf(now) {
            return self.links.live(&self.view).iter().for_each(|node| self.start_round(now, node, Cause::Sweep));
        }
        if self.view.live() > 0 && !self.is_out_of_touch(now) {
            self.quorum.note_in_touch();
        }
        if !self.view.suspects().is_empty() && now.since(self.isolation.last_heard()) >= self.config.budget.period() / 2
        {
            let mut healthy = self.links.live(&self.view);
            healthy.retain(|node| !self.view.is_suspect(node));
            if let Some(node) = any_of(&healthy, &mut self.draws) {
                self.start_round(now, &node, Cause::Sweep);
            }
        }
        let unshared: Vec<NodeId> = self.isolation.unshared().cloned().collect();
        if self.isolation.is_time_to_share(now) {
            unshared.iter().for_each(|node| self.share(now, node));
        } else if self.probe_unshared(now) {
            self.sync_with_any(now);
        }
    }

    /// Probes the linked members about which this node has an unshared conclusion. Returns whether there are others.
    fn probe_unshared(&mut self, now: Instant) -> bool {
        let (linked, others): (Vec<NodeId>, Vec<NodeId>) =
            self.isolation.unshared().cloned().partition(|node| self.links.has(node));
        linked.iter().for_each(|node| self.start_round(now, node, Cause::Sweep));
        !others.is_empty()
    }

    /// A packet has come from a node.
    pub(crate) fn note_heard_from(&mut self, now: Instant, from: &NodeId) {
        let Some(back) = self.isolation.note_heard(now) else { return };
        if back == Reconnection::AfterDeafness {
            // Probes and dials that no member could answer say nothing about their targets.
            self.rounds.remove_own();
            self.links.forget_failed_dials();
            let is_pair = self.view.live() == 1;
            for known in self.view.iter_mut() {
                let is_unshared = self.isolation.is_unshared(known.member.node());
                let Some(contact) = known.contact_mut() else { continue };
                (contact.waiting_since, contact.missed_since) = (None, None);
                if is_unshared && !is_pair {
                    contact.suspicion.clear();
                }
            }
            self.sync_with(now, from);
        }
        self.probe_unshared(now);
    }

    /// A peer has stated a claim. If it accuses a member that this node has accused alone, the accusation is a common one
    /// from now on. If it lists that member as alive, that counts unless this node can ask the member itself.
    pub(crate) fn reconcile_unshared(&mut self, now: Instant, claim: &Claim, arrival: Arrival) {
        let node = &claim.node;
        let held = self.view.claim(node).filter(|held| held.life == claim.life && self.isolation.is_unshared(node));
        let Some(held) = held else { return };
        match claim.state {
            State::Alive if arrival != Arrival::Single && !self.links.has(node) && !claim.supersedes(held) => {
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
        if !self.isolation.clear_unshared(node) {
            return;
        }
        let Some(member) = self.view.get(node).map(|known| Arc::clone(&known.member)) else { return };
        reachable!(sites::TAKEN_BACK);
        self.set_record(now, Claim { state: State::Alive, ..member.claim.clone() }, Some(&member));
        self.links.forget_failed_dial(node);
        self.rounds.remove_own_about(node);
        self.unproven.ask_soon(now);
        self.publish_with(now, node, None, true);
    }
}
