//! Whether a user broadcast is from the member that it names.
//!
//! It is believed if its origin has signed it, or if it comes over its origin's own link. What a record or a hello says
//! about features excuses no signature, because a liar could say the same.

use std::sync::Arc;

use cluster_types::{Instant, NodeId};

use super::parked::Waiting;
use crate::seal::{Checked, Proof, statement_of_broadcast};
use crate::swim::dissemination::pace::Urgency;
use crate::swim::{Output, Swim};
use crate::user_broadcasts::Broadcast;

impl Swim {
    /// Handles a broadcast. If it is new and believed, it is delivered to the application and passed on. It is passed
    /// on again if its signature comes later: other nodes may accept nothing less.
    pub(crate) fn handle_broadcast(&mut self, now: Instant, broadcast: Broadcast, proof: Option<Proof>, from: &NodeId) {
        let id = &broadcast.id;
        let Some(origin) = self.view.claim(&id.origin).filter(|origin| origin.life == id.life) else { return };
        let needs_none = !self.demands_proofs() || self.links.is_from_subject(from, origin);
        let is_wanted =
            self.demands_proofs() && self.user_broadcasts.lacks_proof(id) && !self.ledger.is_muted(now, from);
        let proof = proof.filter(|_| is_wanted);
        let checked =
            proof.as_ref().map(|proof| self.seal.check(&id.origin, &statement_of_broadcast(&broadcast), proof));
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
        if (needs_none || proof.is_some()) && self.user_broadcasts.hear(&broadcast, id.life) {
            self.pace.raise_urgency(Urgency::Fanout);
            self.outbox.emit(Output::Broadcast { from: id.origin.clone(), payload: Arc::clone(&broadcast.payload) });
        }
        if let Some(proof) = proof {
            self.user_broadcasts.prove(broadcast, proof);
        }
    }
}
