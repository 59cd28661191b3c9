//! Control links and lifelines: which ones are wanted, and what follows when one comes up, ends or fails.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_types::{Instant, Life, NodeId, State};

use crate::swim::Swim;
use crate::swim::known::suspicion::Helpers;
use crate::swim::output::PeerInfo;
use crate::swim::probe::round::Cause;

impl Swim {
    /// Handles a control link that came up or was replaced by a better one.
    pub fn handle_link_up(&mut self, now: Instant, peer: PeerInfo) {
        if peer.node == self.shared.own.node {
            return;
        }
        self.shared.links.insert(peer.clone());
        self.shared.surge.note_link(now);
        if self.shared.view.claim(&peer.node).is_some_and(|claim| claim.life == peer.life) {
            self.verdicts().withdraw(now, &peer.node);
        }
        let has_missed_turn =
            self.shared.view.contact(&peer.node).is_some_and(|contact| contact.waiting_since.is_some());
        self.verdicts().note_heard_from(now, &peer.node);
        self.exchange().merge_hello(now, &peer);
        self.verdicts().note_sign(now, &peer.node);
        self.members().extend_leave(now, &peer.node);
        self.prober().resume_probes(now, &peer.node, has_missed_turn);
        self.prober().ask_to_probe_suspects(now, &peer.node);
        self.shared.timers.sync_soon(now, &mut self.shared.draws);
        self.members().ask_new_peer_soon(now);
        self.prober().settle_plan(now);
        self.flush(now);
    }

    /// Handles the end of the control link to a peer's process.
    ///
    /// Pass the `life` with which the link came up. With another one, the core keeps the link.
    pub fn handle_link_down(&mut self, now: Instant, node: &NodeId, life: Life) {
        if !self.shared.links.remove(node, life) {
            return;
        }
        self.trust().forget_violations(node);
        self.shared.unproven.handle_link_down(node);
        if let Some(leave) = &mut self.shared.leaving {
            leave.stop_waiting_for(node);
        }
        let live = self.shared.view.is_live(node);
        // A link that is not needed, for example one that was used to join, ends by itself. That says nothing about the
        // peer.
        if live && self.shared.leaving.is_none() && self.shared.plan.is_neighbour(node) {
            // This is not a verdict but a reason to probe the member now rather than at its next turn.
            self.prober().start_round(now, node, Cause::LinkLost);
        }
        self.flush(now);
    }

    /// Handles a failed attempt to dial a member. Until a link comes up, this counts as an unanswered probe, and if a
    /// probe was waiting for the link, from the start of that probe.
    pub fn handle_unreachable(&mut self, now: Instant, node: &NodeId) {
        let is_wanted =
            self.shared.view.is_live(node) && self.shared.plan.is_neighbour(node) && self.shared.leaving.is_none();
        if !is_wanted || self.shared.links.has(node) {
            return;
        }
        self.shared.links.note_failed_dial(node);
        if let Some(since) = self.shared.view.contact_mut(node).and_then(|contact| contact.waiting_since.take()) {
            self.verdicts().accuse(now, node, since, Helpers::default());
        }
        self.prober().start_round(now, node, Cause::Turn);
        self.flush(now);
    }

    /// Handles the operating system's refusal to send to a member: there is no route, or a firewall blocks it. Like
    /// silence, this is not a verdict. But if it happens repeatedly, waiting for an answer is pointless, and the other
    /// observers are asked at once.
    pub fn handle_send_refused(&mut self, now: Instant, node: &NodeId) {
        if self.shared.view.is_live(node) && self.shared.leaving.is_none() && self.shared.plan.is_neighbour(node) {
            if self.prober().note_send_refused(now, node) {
                self.verdicts().advance_rounds(now);
            }
            self.flush(now);
        }
    }

    /// Handles the end of the lifeline to a member's process. This is not a verdict but a reason to check now. `rtt` is
    /// the round-trip time to the member as the transport measured it, for members that this node has not probed yet.
    pub fn handle_lifeline_end(&mut self, now: Instant, node: &NodeId, life: Life, end: LifelineEnd, rtt: Duration) {
        let is_its = self.shared.view.claim(node).is_some_and(|claim| claim.life == life && claim.state.is_live());
        if is_its && self.shared.leaving.is_none() {
            self.verdicts().check_lifeline_end(now, node, end, rtt);
        }
        self.flush(now);
    }

    /// Handles the result of the new connection that [`PortProbe`](crate::Output::PortProbe) asked for.
    pub fn handle_port_probe(&mut self, now: Instant, node: &NodeId, life: Life, port_probe: PortProbe) {
        self.verdicts().note_port_probe(now, node, life, port_probe);
        self.flush(now);
    }

    /// The members to keep control links to, with their addresses: this node's neighbours in the monitoring graph.
    #[must_use]
    pub fn wanted_links(&self) -> Vec<(NodeId, SocketAddr)> {
        let neighbours = self.shared.plan.neighbours().into_iter();
        neighbours.filter_map(|node| self.shared.view.claim(&node).map(|claim| (node, claim.addr))).collect()
    }

    /// The failed members that this node would observe if they were alive. The driver must keep dialling them, every
    /// few seconds, or a partition never heals: no [`Output`](crate::Output) asks for these dials. Only a member's
    /// observers list it, so a large cluster does not flood it.
    #[must_use]
    pub fn lost_members(&self) -> Vec<(NodeId, SocketAddr)> {
        let failed = self.shared.view.gone().keys().filter_map(|node| self.shared.view.claim(node));
        let failed = failed.filter(|claim| claim.state == State::Failed);
        let mine = failed.filter(|claim| self.shared.plan.observers_of(&claim.node).contains(&self.shared.own.node));
        mine.map(|claim| (claim.node.clone(), claim.addr)).collect()
    }

    /// Whether this node observes a member or is observed by it.
    #[must_use]
    pub fn is_neighbour(&self, node: &NodeId) -> bool {
        self.shared.plan.is_neighbour(node)
    }

    /// Whether this node probes a member on a schedule, and may vote on it.
    #[must_use]
    pub fn observes(&self, node: &NodeId) -> bool {
        self.shared.plan.spacing(node).is_some()
    }

    /// Whether there is a control link to a member.
    #[must_use]
    pub fn is_linked(&self, node: &NodeId) -> bool {
        self.shared.links.has(node)
    }
}
