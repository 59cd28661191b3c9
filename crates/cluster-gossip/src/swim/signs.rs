//! Signs of life: which packets count as one, and what follows from it.
//!
//! A deaf member, which is heard but hears no one, is as useless as a dead one. It says in every datagram that it hears
//! no one, and these datagrams are no signs of life. They are still answered: if the answer gets through, the member is
//! no longer deaf, and its next packet counts.

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::Swim;
use super::view::MemberRecord;
use crate::sites;

impl Swim {
    /// Records an authenticated packet, which is a sign of life unless its sender is `deaf`.
    pub(super) fn note_packet(&mut self, now: Instant, node: &NodeId, deaf: bool) {
        if !deaf {
            return self.note_sign(now, node);
        }
        reachable!(sites::DEAF_MEMBER_HEARD);
        self.note_heard_from(now, node);
        if let Some(known) = self.view.get_mut(node) {
            known.ensure_contact().deaf = true;
        }
    }

    /// Whether a member has said, since its last sign of life, that it hears no one.
    pub(super) fn is_deaf(&self, node: &NodeId) -> bool {
        self.view.get(node).and_then(MemberRecord::contact).is_some_and(|contact| contact.deaf)
    }

    /// Records an authenticated sign of life. It ends this node's open rounds about the member, and restarts the
    /// silence that this node's own accusation counts, here and wherever the accusation is known.
    pub(super) fn note_sign(&mut self, now: Instant, node: &NodeId) {
        let life = self.links.get(node).map(|peer| peer.life);
        if life.is_none() || life == self.view.claim(node).map(|claim| claim.life) {
            self.withdraw(now, node);
        }
        self.note_heard_from(now, node);
        if let Some(known) = self.view.get_mut(node) {
            let contact = known.ensure_contact();
            contact.last_sign = contact.last_sign.max(now);
            contact.was_heard = true;
            contact.missed_since = None;
            contact.waiting_since = None;
            contact.bad_path_since = None;
            contact.vouched = None;
            contact.refusals = 0;
            contact.finding = None;
            contact.deaf = false;
            let news = contact.suspicion.renew(&self.own.node, now);
            if let Some(beats) = &mut contact.beats {
                beats.sign(now);
            }
            if news {
                self.sign_accusation(node);
                self.gossip_vote(node, &self.own.node.clone());
            }
        }
        if self.deaths.void(node) {
            self.stats.deaths_refuted += 1;
        }
        self.health.note_missed_nacks(self.silent_helpers.remove(node).unwrap_or(0));
        self.close_rounds(now, node);
    }
}
