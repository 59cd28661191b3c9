//! Lies that a test aims itself: broadcasts in the name of another, and members that do not exist.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::internal::wire::{DatagramKind, DatagramWriter, Entry, Request, Update};
use cluster_gossip::internal::{Broadcast, BroadcastId};
use cluster_types::{Claim, NodeId, State};

use super::EngineWorld;

impl EngineWorld {
    /// Node `liar` sends all its peers a broadcast in the name of the process that made the claim `origin`.
    pub fn forge_broadcast(&mut self, liar: usize, origin: &Claim, seq: u64, payload: &[u8]) {
        let id = BroadcastId { origin: origin.node.clone(), life: origin.life, seq };
        let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None);
        writer.push_broadcast(&Broadcast { id, payload: payload.into() }, None);
        let bytes = writer.finish();
        self.nodes[liar].links.names().iter().for_each(|to| self.send(liar, to, bytes.clone()));
    }

    /// Node `liar` tells all its peers of members that do not exist and know no features. It calls every other one a
    /// suspect. If it [demands no proofs](Self::set_features), it also lists them and vouches for them from now on.
    /// Returns what it said.
    pub fn invent_members(&mut self, liar: usize, count: u16) -> Vec<Claim> {
        let Claim { life, incarnation, .. } = *self.nodes[liar].engine.swim().own();
        let invent = |i: u16| {
            let (node, addr) = (NodeId::new(&format!("invented-{i}")).ok()?, SocketAddr::from(([192, 0, 2, 1], i + 1)));
            let state = if i.is_multiple_of(2) { State::Alive } else { State::Suspect };
            Some(Claim { state, ..Claim::alive(node, life, incarnation, addr) })
        };
        let claims: Vec<Claim> = (0..count).filter_map(invent).collect();
        let entry = |claim| Entry { update: Update::unproven(claim), metadata: None, gone_for: Duration::ZERO };
        let (kind, body) = Request::Push(claims.iter().cloned().map(entry).collect()).encode();
        self.nodes[liar].links.names().iter().for_each(|to| self.begin_unasked(liar, to, kind, body.clone()));
        let itself = self.nodes[liar].peer_info();
        self.nodes[liar].engine.handle_request(self.now, &itself, kind, &body);
        self.dispatch(liar);
        claims
    }
}
