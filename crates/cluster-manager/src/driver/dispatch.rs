//! Carries out the engine's outputs.

use std::net::SocketAddr;

use cluster_pool::pool::DialTarget;
use cluster_pool::transport::CloseCode;
use cluster_sites::planted;
use cluster_types::{Claim, NodeId, State};

use super::Driver;
use super::log::log;
use crate::engine::Output;

impl Driver {
    /// Used only by a planted bug.
    fn is_forgotten(&self, target: &DialTarget) -> bool {
        let held = target.node.as_ref().and_then(|node| self.engine.swim().member(node));
        planted!(NeverReconnect) && held.is_some_and(|member| !member.state().is_live())
    }

    /// Such a node has no control links. It no longer refutes or leaves, and any link would make it a member again.
    pub(super) fn has_lost_name(&self) -> bool {
        self.name_lost.initialized()
    }

    /// Whether a dial is one of a failed member.
    pub(super) fn is_of_failed(&self, target: &DialTarget) -> bool {
        target.node.as_ref().is_some_and(|node| self.is_failed(node))
    }

    fn is_failed(&self, node: &NodeId) -> bool {
        self.engine.swim().member(node).is_some_and(|member| member.state() == State::Failed)
    }

    pub(super) fn second_address_of(&self, member: &Claim) -> Option<SocketAddr> {
        let own = self.engine.swim().own();
        member.facts.also_at().filter(|second| leads_elsewhere(*second, own.addr, own.facts.also_at()))
    }

    /// Called before the application learns of a restart, so that what it then sends goes to the new process.
    fn close_links_of_former_life(&self, claim: &Claim) {
        let members = self.registry.snapshot();
        if let Some(former) = members.member(claim.node.as_str()).map(|member| &member.claim)
            && former.life != claim.life
            && former.incarnation < claim.incarnation
        {
            self.pool.close_superseded(&claim.node, former.life);
        }
    }

    /// Carries out all outputs of the engine.
    pub(crate) fn dispatch(&mut self) {
        self.join_progress.note_isolation(&self.engine);
        let mut ended_joins = Vec::new();
        while let Some(output) = self.engine.poll_output() {
            let now = self.clock.now();
            match output {
                Output::Datagram { to, bytes } => {
                    if let Some(link) = self.links.get(&to) {
                        // The end of a link is reported by an event of its own.
                        let _ = link.send_datagram(bytes);
                    }
                }
                Output::Request { to, token, kind, body } => self.spawn_request(&to, token, kind, body),
                Output::Disconnect { node } => {
                    if let Some(link) = self.links.get(&node) {
                        link.close(if self.is_failed(&node) { CloseCode::DECLARED_FAILED } else { CloseCode::SILENT });
                    }
                }
                Output::Resolve { name } => self.spawn_lookup(name),
                Output::Dial(_) if self.has_lost_name() => {}
                Output::Dial(target) if self.is_forgotten(&target) => {}
                Output::Dial(target) => {
                    // The member may not be published yet, because its metadata is still missing.
                    if let Some(member) = target.node.as_ref().and_then(|node| self.engine.swim().member(node)) {
                        self.pool.set_second_address(member.node(), self.second_address_of(&member.claim));
                    }
                    if target.node.is_none() {
                        self.whereabouts.seeds.note_dial(now, target.addr);
                        self.seed_dials += 1;
                    }
                    match self.is_of_failed(&target) {
                        true => self.pool.dial_control_if_there(target),
                        false => self.pool.dial_control(target),
                    }
                }
                Output::Publish(statement) => {
                    let claim = statement.claim();
                    self.pool.set_second_address(&claim.node, self.second_address_of(claim));
                    self.close_links_of_former_life(claim);
                    if claim.state.is_leave() && claim.node != self.engine.swim().own().node {
                        self.whereabouts.seeds.note_leave(claim, &self.registry.snapshot());
                    }
                    self.registry.apply(now, statement).iter().for_each(log);
                }
                Output::Event(kind) => self.note(now, kind),
                Output::Forget { node } => {
                    self.pool.set_second_address(&node, None);
                    self.registry.forget(now, &node).iter().for_each(log);
                    self.whereabouts.forget(&node, &mut self.engine);
                }
                Output::OwnChanged { claim, proof } => self.pool.set_hello(|hello| {
                    (hello.incarnation, hello.meta_version) = (claim.incarnation, claim.meta_version);
                    hello.proof = proof.map(|proof| proof.as_bytes().to_vec()).unwrap_or_default();
                }),
                Output::FindRival { addr } => self.spawn_visit(addr),
                Output::PortProbe { node, life, addr } => self.spawn_port_probe(node, life, addr),
                Output::RoundFailed(report) => {
                    let tried_once = self.joining.extract_if(.., |(retries, _)| !*retries);
                    ended_joins.extend(tried_once.map(|(_, caller)| (caller, report.clone())));
                }
                Output::JoinDone(report) => {
                    ended_joins.extend(self.joining.drain(..).map(|(_, caller)| (caller, report.clone())));
                }
                Output::NameLost { addr } => {
                    // Callers that wait for a join learn that there will be none.
                    self.joining.clear();
                    // The first holder is the one to name.
                    let _ = self.name_lost.set(addr);
                    for link in self.links.values() {
                        link.close(CloseCode::DONE);
                    }
                }
            }
        }
        self.join_progress.follow(&self.engine, [&self.keys, self.leases.announcements()]);
        self.engine.hold_features(self.join_progress.is_pending(), |node| self.whereabouts.absentees.has(node));
        // Only now, so that a caller on another thread does not find its join still pending.
        for (caller, report) in ended_joins {
            // The caller may have gone away.
            let _ = caller.send(report);
        }
    }
}

/// An interface such as `vboxnet0` has the same address on each machine, where a node would reach only itself.
fn leads_elsewhere(addr: SocketAddr, own_first: SocketAddr, own_second: Option<SocketAddr>) -> bool {
    addr != own_first && Some(addr) != own_second
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_own_address_with_the_own_port_leads_back() {
        let addrs = ["10.0.0.1:7946", "192.168.56.1:7946", "192.168.56.1:7947", "192.168.56.2:7946"];
        let addrs = addrs.map(|addr| addr.parse::<SocketAddr>().unwrap());
        assert_eq!(addrs.map(|addr| leads_elsewhere(addr, addrs[0], Some(addrs[1]))), [false, false, true, true]);
    }
}
