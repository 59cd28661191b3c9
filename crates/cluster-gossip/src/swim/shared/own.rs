//! Signing and publishing this node's own claim.

use std::sync::Arc;

use cluster_types::{Claim, Instant, Member, State};

use super::Shared;
use crate::registry::Statement;
use crate::seal::{PROOFS, Proof, statement_of};
use crate::swim::output::Output;

impl Shared {
    /// This node's claim has changed: it is signed, and used in hellos from now on.
    pub(crate) fn publish_own(&mut self) {
        self.publish_own_withdrawing(false);
    }

    /// `withdraws` if the claim replaces one with a higher incarnation.
    pub(crate) fn publish_own_withdrawing(&mut self, withdraws: bool) {
        self.own_proof = self.seal.sign(&statement_of(&self.own));
        self.outbox.emit(Output::OwnChanged {
            claim: self.own.clone(),
            proof: hello_proof(&self.own, self.own_proof.as_ref()),
        });
        let member = Member::new(self.own.clone(), Instant::ORIGIN).with_metadata(self.own_metadata.clone());
        let member = Arc::new(member);
        self.outbox.emit(Output::Publish(Statement { member, evidence: None, withdraws }));
    }

    /// Whether this node signs its broadcasts, and demands proof of broadcasts and of members.
    pub(crate) fn demands_proofs(&self) -> bool {
        self.seal.is_demanded() && self.own.facts.features().has(PROOFS)
    }
}

/// A hello says that its sender is present, so the signature of a leaving node would not match it.
pub(crate) fn hello_proof(own: &Claim, proof: Option<&Proof>) -> Option<Proof> {
    proof.filter(|_| own.state == State::Alive).cloned()
}
