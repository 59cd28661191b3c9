//! The applications' broadcasts, which travel in the same datagrams as the news of members.

use std::sync::Arc;

use cluster_types::NodeId;

use super::Gossip;
use super::pace::Urgency;
use crate::seal::{Proof, statement_of_broadcast};
use crate::swim::output::Output;
use crate::user_broadcasts::{Broadcast, BroadcastError};

impl Gossip<'_> {
    /// Signs a broadcast of this node, and queues it.
    pub(crate) fn begin_broadcast(&mut self, payload: &[u8]) -> Result<(), BroadcastError> {
        let broadcast =
            self.state.user_broadcasts.begin(self.shared.own.node.clone(), self.shared.own.life, payload)?;
        if self.shared.demands_proofs()
            && let Some(proof) = self.shared.seal.sign(&statement_of_broadcast(&broadcast))
        {
            self.state.user_broadcasts.prove(broadcast, proof);
        }
        self.state.pace.raise_urgency(Urgency::Fanout);
        Ok(())
    }

    /// Delivers a broadcast that is believed and passes it on, unless it is known. It is passed on again if its
    /// signature comes later: other nodes may accept nothing less.
    pub(crate) fn accept_broadcast(&mut self, broadcast: Broadcast, proof: Option<Proof>) {
        let id = &broadcast.id;
        if self.state.user_broadcasts.hear(&broadcast, id.life) {
            self.state.pace.raise_urgency(Urgency::Fanout);
            let payload = Arc::clone(&broadcast.payload);
            self.shared.outbox.emit(Output::Broadcast { from: id.origin.clone(), payload });
        }
        if let Some(proof) = proof {
            self.state.user_broadcasts.prove(broadcast, proof);
        }
    }

    pub(crate) fn forget_broadcasts(&mut self, origin: &NodeId) {
        self.state.user_broadcasts.forget(origin);
    }
}
