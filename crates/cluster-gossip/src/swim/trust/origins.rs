//! Whether a user broadcast is from the member that it names.
//!
//! | the broadcast | is believed |
//! |---|---|
//! | is signed by its origin | always |
//! | comes over its origin's own link | always |
//! | has an origin without [`PROOFS`] | if there is proof of that origin's record |
//! | any other | while two linked peers lack [`PROOFS`] |
//!
//! A node without the feature drops the signature when it passes a broadcast on, so among such nodes an unsigned copy
//! may be the only one. Nothing is switched for the whole cluster, and only links count: a liar can pose as one such
//! node, but not as two.

use std::sync::Arc;

use cluster_types::{Claim, Facts, Instant, NodeId, State};

use super::parked::Waiting;
use crate::seal::{Checked, PROOFS, Proof, statement_of_broadcast};
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::links::Links;
use crate::swim::known::unproven::UnprovenMembers;
use crate::swim::{Output, Swim};
use crate::user_broadcasts::Broadcast;

impl Swim {
    /// Handles a broadcast. If it is new and believed, it is delivered to the application and passed on. It is passed
    /// on again if its signature comes later: other nodes may accept nothing less.
    pub(crate) fn handle_broadcast(&mut self, now: Instant, broadcast: Broadcast, proof: Option<Proof>, from: &NodeId) {
        let id = &broadcast.id;
        let Some(origin) = self.view.claim(&id.origin).filter(|origin| origin.life == id.life) else { return };
        let needs_none = !self.demands_proofs() || needs_no_signature(origin, from, &self.links, &self.unproven);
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

fn needs_no_signature(origin: &Claim, from: &NodeId, links: &Links, unproven: &UnprovenMembers) -> bool {
    // Verdicts are not signed, so a liar can rewrite the record of a member that has failed.
    let is_record_proven = origin.state != State::Failed && !unproven.hides(&origin.node);
    links.is_from_subject(from, origin)
        || (is_record_proven && !has_proofs(&origin.facts))
        || links.peers().filter(|peer| !has_proofs(&peer.facts)).nth(1).is_some()
}

fn has_proofs(facts: &Facts) -> bool {
    facts.features().has(PROOFS)
}
