//! What the network tells the engine: links, dials, lifelines, datagrams, requests and answers.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_gossip::{PeerInfo, RequestToken};
use cluster_pool::pool::DialTarget;
use cluster_types::{Incarnation, Instant, Life, NodeId};

use super::Engine;
use super::output::{DialFailure, Output};

impl Engine {
    /// Dials the members that membership lacks a link to.
    pub(super) fn step_links(&mut self, now: Instant) {
        self.links.note_surge(now, self.swim.has_join_surge(now), self.swim.is_view_growing(now));
        if self.swim.live_others() > self.swim.config().observers {
            self.links.wait_until_settled();
        }
        if now >= self.links.next_look() && self.swim.leave_progress().is_none() {
            if self.swim.is_isolated(now) {
                self.links.hurry(now);
            }
            let dials = self.links.reconcile(now, &self.leases.wanted_links(&self.swim), &self.swim.lost_members());
            self.outputs.extend(dials.into_iter().map(Output::Dial));
        }
    }

    /// A control link is up.
    pub fn handle_link_up(&mut self, now: Instant, peer: PeerInfo) {
        self.links.note_up(&peer.node);
        self.leases.handle_link_up(now, &peer);
        self.swim.handle_link_up(now, peer);
        self.drain_swim(now);
    }

    /// The process that answers at an address under this node's name: another life of the node, or `None`.
    pub fn handle_rival(&mut self, now: Instant, addr: SocketAddr, found: Option<(Life, Incarnation)>) {
        self.swim.handle_rival(addr, found);
        self.drain_swim(now);
    }

    /// A control link is gone.
    pub fn handle_link_down(&mut self, now: Instant, node: &NodeId, life: Life) {
        self.links.note_down(node);
        self.swim.handle_link_down(now, node, life);
        self.drain_swim(now);
    }

    /// A dial ended, with the peer that answered or with a reason.
    pub fn handle_dialled(&mut self, now: Instant, target: &DialTarget, outcome: Result<NodeId, DialFailure>) {
        if let Err(DialFailure::NameTaken { holder }) = outcome {
            // That is only the peer's word, so this node checks it by itself. If no member talks to it, the cluster has
            // chosen the process that it finds there.
            self.swim.find_rival(now, holder, !self.has_joined || self.swim.is_isolated(now));
        }
        match &target.node {
            Some(node) => {
                self.links.note_dialled(now, node, outcome.is_ok());
                if let Err(failure) = outcome {
                    self.links.note_failure(node, failure.into_failure());
                    self.swim.handle_unreachable(now, node);
                }
                let life = self.swim.member(node).map(|member| member.claim.life);
                if let Some(life) = life.filter(|_| self.links.is_answered(node)) {
                    // An earlier probe may have had another result.
                    self.swim.handle_port_probe(now, node, life, PortProbe::Answered);
                }
            }
            None => {
                let outcome = outcome.map_err(|failure| match failure {
                    DialFailure::Myself => self.note_myself(target.addr),
                    other => other.into_failure(),
                });
                let asked = self.join.as_mut().and_then(|join| join.handle_dialled(target.addr, &outcome));
                // A faster seed may have ended the join, and belong to another part of a cluster that is still forming.
                let is_apart = |seed: &NodeId| self.swim.member(seed).is_none() && self.swim.leave_progress().is_none();
                if let Some(via) = asked.or_else(|| outcome.ok().filter(is_apart)) {
                    self.swim.join(&via);
                }
            }
        }
        self.drain_swim(now);
    }

    /// The dial of a failed member that has just ended was answered by another node, or by one of another cluster.
    pub(crate) fn note_stranger(&mut self, now: Instant, node: &NodeId) {
        self.links.note_stranger(now, node);
    }

    /// The system refused to send to a member.
    pub fn handle_send_refused(&mut self, now: Instant, node: &NodeId) {
        self.swim.handle_send_refused(now, node);
        self.drain_swim(now);
    }

    /// The lifeline to a life of a member has ended. `rtt` is the round trip to it, as the transport has measured it.
    pub fn handle_lifeline_end(&mut self, now: Instant, node: &NodeId, life: Life, end: LifelineEnd, rtt: Duration) {
        self.swim.handle_lifeline_end(now, node, life, end, rtt);
        self.drain_swim(now);
    }

    /// The result of a new connection to the address at which a life of a member listens.
    pub fn handle_port_probe(&mut self, now: Instant, node: &NodeId, life: Life, port_probe: PortProbe) {
        // A member that rejects this node, for example because it is revoked, does not hang.
        let runs = port_probe == PortProbe::Taken && self.links.is_answered(node);
        self.swim.handle_port_probe(now, node, life, if runs { PortProbe::Answered } else { port_probe });
        self.drain_swim(now);
    }

    /// A datagram came over a control link.
    pub fn handle_datagram(&mut self, now: Instant, from: &NodeId, bytes: &[u8]) {
        if !self.leases.handle_datagram(now, (from, bytes), &self.swim, &mut self.outputs) {
            self.swim.handle_datagram(now, from, bytes);
        }
        self.drain_swim(now);
    }

    /// A request came over a control link; returns the answer, if the request can be answered.
    pub fn handle_request(&mut self, now: Instant, peer: &PeerInfo, kind: u16, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let answer = self.swim.handle_request(now, peer, kind, body);
        self.drain_swim(now);
        answer
    }

    /// A request of this node was answered, or failed.
    pub fn handle_answer(&mut self, now: Instant, token: RequestToken, outcome: Result<(u16, Vec<u8>), String>) {
        self.swim.handle_answer(now, token, outcome);
        self.drain_swim(now);
    }
}
