//! Control links: which ones are wanted, and what follows when one comes up or goes down.

use std::net::SocketAddr;

use cluster_types::{Instant, Life, NodeId};

use crate::swim::known::suspicion::Helpers;
use crate::swim::probe::round::Cause;
use crate::swim::{PeerInfo, Swim};
use crate::wire::DatagramKind;

impl Swim {
    /// Handles a control link that came up or was replaced by a better one.
    pub fn handle_link_up(&mut self, now: Instant, peer: PeerInfo) {
        if peer.node == self.own.node {
            return;
        }
        self.links.insert(peer.clone());
        self.surge.note_link(now);
        if self.view.claim(&peer.node).is_some_and(|claim| claim.life == peer.life) {
            self.withdraw(now, &peer.node);
        }
        let has_missed_turn = self.view.contact(&peer.node).is_some_and(|contact| contact.waiting_since.is_some());
        self.note_heard_from(now, &peer.node);
        self.merge_hello(now, &peer);
        self.note_sign(now, &peer.node);
        self.extend_leave(now, &peer.node);
        for seq in self.rounds.take_waiting_pings(now, &peer.node) {
            self.send(now, &peer.node, DatagramKind::Ping, seq, None);
        }
        if has_missed_turn {
            // The answer says when the next turn is.
            self.ping(now, &peer.node);
        }
        for (seq, target) in self.rounds.take_waiting_ping_reqs(&peer.node) {
            self.send(now, &peer.node, DatagramKind::PingReq, seq, Some(&target));
        }
        self.view.suspects().clone().iter().for_each(|suspect| self.ask_to_probe(now, &peer.node, suspect));
        self.timers.sync_soon(now, &mut self.draws);
        self.metadata_fetches.ask_soon(now, &self.view);
        self.unproven.ask_soon(now);
        self.down_members.handle_link_up(now);
        self.settle_plan(now);
        self.flush(now);
    }

    /// Handles the end of the control link to a peer's process.
    ///
    /// Pass the `life` with which the link came up. With another one, the core keeps the link.
    pub fn handle_link_down(&mut self, now: Instant, node: &NodeId, life: Life) {
        if !self.links.remove(node, life) {
            return;
        }
        self.ledger.handle_link_down(node);
        self.unproven.handle_link_down(node);
        self.leaving.iter_mut().for_each(|leave| leave.stop_waiting_for(node));
        let live = self.view.is_live(node);
        // A link that is not needed, for example one that was used to join, ends by itself. That says nothing about the
        // peer.
        if live && self.leaving.is_none() && self.plan.is_neighbour(node) {
            // This is not a verdict but a reason to probe the member now rather than at its next turn.
            self.start_round(now, node, Cause::LinkLost);
        }
        self.flush(now);
    }

    /// Handles a failed attempt to dial a member. Until a link comes up, this counts as an unanswered probe, and if a
    /// probe was waiting for the link, from the start of that probe.
    pub fn handle_unreachable(&mut self, now: Instant, node: &NodeId) {
        let is_wanted = self.view.is_live(node) && self.plan.is_neighbour(node) && self.leaving.is_none();
        if !is_wanted || self.links.has(node) {
            return;
        }
        self.links.note_failed_dial(node);
        if let Some(since) = self.view.contact_mut(node).and_then(|contact| contact.waiting_since.take()) {
            self.accuse(now, node, since, Helpers::default());
        }
        self.start_round(now, node, Cause::Turn);
        self.flush(now);
    }

    /// The members to keep control links to, with their addresses: this node's neighbours in the monitoring graph.
    #[must_use]
    pub fn wanted_links(&self) -> Vec<(NodeId, SocketAddr)> {
        let neighbours = self.plan.neighbours();
        neighbours.into_iter().filter_map(|node| self.view.claim(&node).map(|claim| (node, claim.addr))).collect()
    }

    /// Whether this node observes a member or is observed by it.
    #[must_use]
    pub fn is_neighbour(&self, node: &NodeId) -> bool {
        self.plan.is_neighbour(node)
    }

    /// Whether this node probes a member on a schedule, and may vote on it.
    #[must_use]
    pub fn observes(&self, node: &NodeId) -> bool {
        self.plan.spacing(node).is_some()
    }

    /// Whether there is a control link to a member.
    #[must_use]
    pub fn is_linked(&self, node: &NodeId) -> bool {
        self.links.has(node)
    }
}
