//! Whether a user broadcast is from the member that it names.
//!
//! It is believed if its origin has signed it, or if it comes over its origin's own link. What a record or a hello says
//! about features excuses no signature, because a liar could say the same.

use cluster_types::{Instant, NodeId};

use super::Trust;
use super::parked::Waiting;
use crate::seal::{Checked, Proof, statement_of_broadcast};
use crate::user_broadcasts::Broadcast;

impl Trust<'_> {
    /// Handles a broadcast. If it is new and believed, it is delivered to the application and passed on.
    pub(crate) fn handle_broadcast(&mut self, now: Instant, broadcast: Broadcast, proof: Option<Proof>, from: &NodeId) {
        let id = &broadcast.id;
        let Some(origin) = self.shared.view.claim(&id.origin).filter(|origin| origin.life == id.life) else { return };
        let needs_none = !self.shared.demands_proofs() || self.shared.links.is_from_subject(from, origin);
        let is_wanted =
            self.shared.demands_proofs() && self.gossip.lacks_proof(id) && !self.state.ledger.is_muted(now, from);
        let proof = proof.filter(|_| is_wanted);
        let checked =
            proof.as_ref().map(|proof| self.shared.seal.check(&id.origin, &statement_of_broadcast(&broadcast), proof));
        let proof = match proof.zip(checked) {
            Some((proof, Checked::Proven)) => Some(proof),
            Some((proof, Checked::Unknown)) => {
                self.park(now, Waiting::Broadcast(broadcast.clone(), proof), from);
                None
            }
            Some((_, Checked::Forged)) => {
                self.refuse_forged(now, from);
                return;
            }
            None => None,
        };
        if needs_none || proof.is_some() {
            self.gossip().accept_broadcast(broadcast, proof);
        }
    }
}
