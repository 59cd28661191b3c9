//! Signs of life: which packets count as one, and what follows from it.
//!
//! A deaf member, which is heard but hears no one, is as useless as a dead one. It says in every datagram that it hears
//! no one, and these datagrams are no signs of life. They are still answered: if the answer gets through, the member is
//! no longer deaf, and its next packet counts.

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId, State};

use super::Verdicts;
use crate::broadcast::Rank;
use crate::sites;

impl Verdicts<'_> {
    /// Records an authenticated packet, which is a sign of life unless its sender is `deaf`.
    pub(crate) fn note_packet(&mut self, now: Instant, node: &NodeId, deaf: bool) {
        if !deaf {
            return self.note_sign(now, node);
        }
        reachable!(sites::DEAF_MEMBER_HEARD);
        self.note_heard_from(now, node);
        if let Some(known) = self.shared.view.get_mut(node) {
            known.ensure_contact().note_deaf(now - self.shared.config.budget.period() * 2);
        }
    }

    /// Records an authenticated sign of life. It ends this node's open rounds about the member, and restarts the
    /// silence that this node's own accusation counts, here and wherever the accusation is known.
    pub(crate) fn note_sign(&mut self, now: Instant, node: &NodeId) {
        let doubted = self.shared.view.get(node).filter(|known| known.state() != State::Alive);
        let is_back =
            doubted.is_some_and(|known| self.shared.isolation.note_suspect_heard(now, now.since(known.last_sign())));
        let life = self.shared.links.life_of(node);
        if life.is_none() || life == self.shared.view.claim(node).map(|claim| claim.life) {
            self.withdraw(now, node);
        }
        self.note_heard_from(now, node);
        if let Some(known) = self.shared.view.get_mut(node) {
            let contact = known.ensure_contact();
            contact.note_sign(now);
            if contact.suspicion.renew(&self.shared.own.node, now) {
                self.sign_accusation(node);
                self.gossip_vote(Rank::Membership, node, &self.shared.own.node.clone());
            }
        }
        if self.shared.exits.cancel(node) {
            self.shared.stats.deaths_refuted += 1;
        }
        self.prober().close_rounds(now, node);
        if is_back {
            self.prober().ask_to_probe_suspects(now, node);
        }
    }
}
