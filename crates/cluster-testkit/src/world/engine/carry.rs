//! Turns the loops of the nodes, and carries out what their engines request.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::{PeerInfo, Statement};
use cluster_manager::internal::engine::Output;
use cluster_types::{EventKind, Instant, NodeId, State};

use super::links::LinkEnd;
use super::path::Fate;
use super::{EngineWorld, IDLE_TIMEOUT, LinkKey, SimEvent};
use crate::world::{Packet, Reported};

/// When a node's loop turns next. Stored apart from the node, so that a postponed turn need not touch the node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Alarm {
    /// When the node next has something to do.
    pub(super) due: Instant,
    /// The one scheduled wake-up that counts; all others are ignored.
    pub(super) set_to: Option<Instant>,
}

impl EngineWorld {
    pub(super) fn push(&mut self, at: Instant, sim_event: SimEvent) {
        self.agenda.push(at, sim_event);
    }

    /// A node's link to another node.
    fn link(&self, from: usize, to: &NodeId) -> Option<&LinkEnd> {
        self.numbers.of(to).and_then(|number| self.nodes[from].links.get(number))
    }

    /// The index of the node at the other end of a link, if the same life still runs.
    pub(super) fn linked(&self, from: usize, to: &NodeId) -> Option<usize> {
        let LinkEnd { peer, at, .. } = self.link(from, to)?;
        let other = &self.nodes[*at];
        (other.running && other.life() == peer.life.get()).then_some(*at)
    }

    /// Sends something over a path. It arrives once, twice, late or never, or the sender's system refuses it.
    pub(super) fn transmit(&mut self, from: usize, to: usize, len: usize, sim_event: SimEvent) {
        match self.paths.deliver(self.now.since_origin(), from, to, len) {
            Fate::Arrives(at, again) => {
                if let Some(again) = again {
                    self.push(Instant::after_origin(again), sim_event.clone());
                }
                self.push(Instant::after_origin(at), sim_event);
            }
            Fate::Waits => self.clogged.push((from, to, len, sim_event)),
            Fate::Lost => {}
            Fate::Refused => self.push(self.now, SimEvent::Refused { node: from, to }),
        }
    }

    /// Sends everything that waited on clogged paths again. What is still blocked keeps waiting.
    pub(super) fn unclog(&mut self) {
        for (from, to, len, sim_event) in std::mem::take(&mut self.clogged) {
            self.transmit(from, to, len, sim_event);
        }
    }

    fn answering(&self, addr: SocketAddr) -> Option<usize> {
        self.by_addr.get(&addr).copied().filter(|&i| self.nodes[i].running)
    }

    pub(super) fn apply_event(&mut self, sim_event: SimEvent) {
        let node = sim_event.at();
        let wake = matches!(sim_event, SimEvent::Wake { .. });
        if wake && !self.is_woken(node) {
            return;
        }
        if let SimEvent::PortProbe { at, from, about } = sim_event {
            return self.answer_port_probe(at, from, about);
        }
        if let SimEvent::LookAtSeeds { watch, .. } = sim_event {
            return watch.look(self, node);
        }
        if self.nodes[node].paused || (self.nodes[node].held && !wake) {
            if !wake {
                self.nodes[node].waiting.push(sim_event);
            }
            return;
        }
        let next = match &mut self.nodes[node].cpu {
            Some(cpu) => cpu.schedule(self.now, sim_event),
            None => Some(sim_event),
        };
        if let Some(sim_event) = next.filter(|_| self.nodes[node].running) {
            self.turn(node, sim_event);
            self.dispatch(node);
            if let Some(at) = self.nodes[node].charge(self.now) {
                self.push(at, SimEvent::CpuFree { node });
            }
        }
    }

    /// One turn of a node's loop, as the driver does it.
    fn turn(&mut self, i: usize, sim_event: SimEvent) {
        let now = self.now;
        self.nodes[i].begin_turn(now);
        match sim_event {
            SimEvent::Wake { .. } | SimEvent::CpuFree { .. } => {}
            SimEvent::End { life, .. } if life == self.nodes[i].life() => return self.exit(i),
            SimEvent::End { .. } => {}
            SimEvent::Accept { node } => self.accept_next(node),
            SimEvent::Lie { node } => self.lie(node),
            SimEvent::Datagram { from, link, bytes, .. } => self.arrive(from, i, link, &bytes),
            SimEvent::Again { exchange, leg, repeats, .. } => self.try_leg(exchange, leg, repeats),
            SimEvent::Through { exchange, leg, .. } => self.take_leg(i, exchange, leg),
            SimEvent::Expire { exchange, .. } => self.expire(exchange),
            SimEvent::Reset { peer, .. } => self.drop_link(i, &peer),
            SimEvent::LifelineEnd { about, end, .. } => {
                let at = self.link(i, &about.0).map(|link| link.at);
                let rtt = at.map_or(Duration::ZERO, |at| self.paths.round_trip(i, at));
                self.nodes[i].engine.handle_lifeline_end(now, &about.0, about.1, end, rtt);
            }
            SimEvent::PortProbed { about, port_probe, .. } => {
                self.nodes[i].engine.handle_port_probe(now, &about.0, about.1, port_probe)
            }
            // These happen outside the loop.
            SimEvent::PortProbe { .. } | SimEvent::LookAtSeeds { .. } => {}
            SimEvent::Idle { peer, .. } => self.end_if_idle(i, peer),
            SimEvent::Refused { to, .. } => {
                let to = self.nodes[to].name.clone();
                self.nodes[i].engine.handle_send_refused(now, &to);
            }
        }
        if now >= self.nodes[i].engine.next_work() {
            self.nodes[i].engine.handle_timeout(now);
        }
    }

    fn arrive(&mut self, from: usize, to: usize, link: LinkKey, bytes: &[u8]) {
        self.nodes[to].work.count_packet(bytes.len());
        let (sender_life, own_life) = link;
        let (sender, number) = (self.nodes[from].name.clone(), self.nodes[from].number);
        let linked = self.nodes[to].links.get(number).is_some_and(|end| end.peer.life.get() == sender_life);
        if own_life == self.nodes[to].life() && linked {
            self.note_heard(to, from);
            if let Some(lie) = self.liar.as_mut().filter(|liar| liar.node == to).and_then(|liar| liar.hear(bytes)) {
                self.send(to, &sender, lie);
            }
            return self.nodes[to].engine.handle_datagram(self.now, &sender, bytes);
        }
        self.refuse_link(to, from);
    }

    /// Answers a packet of a link that this node does not know with a stateless reset.
    pub(super) fn refuse_link(&mut self, by: usize, to: usize) {
        if let Some(LinkEnd { peer, .. }) = self.nodes[to].links.get(self.nodes[by].number).cloned() {
            self.transmit(by, to, 0, SimEvent::Reset { at: to, peer: peer.into() });
        }
    }

    /// Establishes a link at one end. It closes when nothing was heard for the idle timeout.
    pub(super) fn raise_link(&mut self, i: usize, peer: PeerInfo, at: usize) {
        let now = self.now;
        let number = self.numbers.give(&peer.node);
        self.record_packet(at, i);
        // Both sides have seen each other's certificate in the handshake.
        let shown = self.nodes[at].seal.shown();
        cluster_gossip::Seal::learn(&*self.nodes[i].seal, &shown);
        let fresh = self.nodes[i].raise_link(now, number, peer.clone(), at);
        // A node without a registry reports no link events.
        if fresh && self.nodes[i].registry.is_some() {
            let PeerInfo { node, incarnation, addr, .. } = peer.clone();
            self.report(i, [EventKind::LinkUp { node, incarnation, addr }]);
        }
        self.push(now + IDLE_TIMEOUT, SimEvent::Idle { node: i, peer: peer.into() });
    }

    fn drop_link(&mut self, i: usize, peer: &PeerInfo) {
        let number = self.numbers.give(&peer.node);
        let dropped = self.nodes[i].drop_link(self.now, number, peer);
        if dropped && self.nodes[i].registry.is_some() {
            let (node, incarnation) = (peer.node.clone(), peer.incarnation);
            self.report(i, [EventKind::LinkDown { node, incarnation, reason: "it ended".to_owned() }]);
        }
    }

    /// Records that a node received something authenticated from another node. The transport acknowledges it, so the
    /// sender hears from the receiver, too.
    pub(super) fn note_heard(&mut self, i: usize, from: usize) {
        let now = self.now;
        self.record_packet(from, i);
        let acknowledged = self.paths.is_open(i, from);
        // A node exchanges nothing with itself.
        let Ok([here, there]) = self.nodes.get_disjoint_mut([i, from]) else { return };
        here.note_heard(there.number, now);
        if acknowledged {
            there.note_heard(here.number, now);
        }
    }

    fn record_packet(&mut self, from: usize, to: usize) {
        if let Some(packets) = &mut self.packets {
            packets.push(Packet::new(self.now.since_origin(), from, to));
        }
    }

    fn end_if_idle(&mut self, i: usize, peer: Box<PeerInfo>) {
        let Some(end) = self.link(i, &peer.node).filter(|end| end.peer.life == peer.life) else { return };
        let due = end.heard + IDLE_TIMEOUT;
        if due <= self.now {
            self.drop_link(i, &peer);
        } else if self.nodes[i].idle_checked(self.numbers.give(&peer.node), due) {
            self.push(due, SimEvent::Idle { node: i, peer });
        }
    }

    /// Carries out everything that a node's engine requests, and schedules its next turn.
    pub(super) fn dispatch(&mut self, i: usize) {
        self.leases.save(self.now, i, &mut self.nodes[i].engine);
        while let Some(output) = self.nodes[i].engine.poll_output() {
            self.carry_out(i, output);
        }
        let node = &mut self.nodes[i];
        if node.is_stopping && node.engine.swim().leave_progress().is_some_and(|leave| leave.waiting == 0) {
            node.is_stopping = false;
            self.push(self.now, SimEvent::End { node: i, life: self.nodes[i].life() });
        }
        let due = self.nodes[i].engine.next_work().max(self.now);
        self.alarms[i].due = due;
        if self.alarms[i].set_to.is_none_or(|at| due < at) {
            self.wake(i, due);
        }
    }

    /// Schedules the next turn of a node's loop.
    pub(super) fn wake(&mut self, i: usize, at: Instant) {
        self.alarms[i] = Alarm { due: at, set_to: Some(at) };
        self.push(at, SimEvent::Wake { node: i });
    }

    /// Whether the loop turns at this wake-up. If the turn was postponed, schedules a new wake-up.
    fn is_woken(&mut self, i: usize) -> bool {
        let Alarm { due, set_to } = self.alarms[i];
        if set_to != Some(self.now) {
            return false;
        }
        self.alarms[i].set_to = None;
        if due > self.now {
            self.wake(i, due);
        }
        due <= self.now
    }

    pub(super) fn carry_out(&mut self, i: usize, output: Output) {
        match output {
            Output::Datagram { .. } | Output::Request { .. } | Output::Dial(_) | Output::FindRival { .. }
                if self.nodes[i].held =>
            {
                self.nodes[i].unsent.push(output);
            }
            Output::Datagram { to, bytes } => self.send(i, &to, bytes),
            Output::Request { to, token, kind, body } => self.begin_request(i, &to, token, kind, body),
            // This world has no name servers.
            Output::Resolve { name } => {
                self.nodes[i].engine.handle_resolved(self.now, &name, Err("nobody resolves names here".into()));
            }
            Output::Dial(target) => self.begin_dial(i, target),
            Output::Disconnect { node } => self.disconnect(i, &node),
            Output::Publish(statement) => self.publish(i, statement),
            Output::Forget { node } => {
                let kind = self.nodes[i].registry.as_ref().and_then(|registry| registry.forget(self.now, &node));
                self.report(i, kind);
            }
            Output::Event(kind) => self.report(i, [kind]),
            Output::NameLost { .. } => self.nodes[i].name_lost = true,
            Output::FindRival { addr } => self.begin_visit(i, addr),
            Output::PortProbe { node, life, addr } => self.port_probe(i, node, life, addr),
            Output::OwnChanged { .. } | Output::JoinDone(_) | Output::RoundFailed(_) => {}
        }
    }

    /// Applies a statement to the registry. A node without a registry reports the corresponding event in the trace.
    fn publish(&mut self, i: usize, statement: Statement) {
        if let Some(registry) = &self.nodes[i].registry {
            let events = registry.apply(self.now, statement);
            return self.report(i, events);
        }
        let Statement { member, evidence, .. } = statement;
        if *member.node() == self.nodes[i].name {
            return;
        }
        let kind = match (member.state(), evidence) {
            (State::Alive, _) => EventKind::Alive(member),
            (State::Suspect, Some(evidence)) => EventKind::Suspected(member, evidence),
            (State::Failed, Some(evidence)) => EventKind::Failed(member, evidence),
            (State::Away, _) => EventKind::Away(member),
            (State::Left, _) => EventKind::Left(member),
            (State::Suspect | State::Failed, None) => return,
        };
        self.report(i, [kind]);
    }

    fn report(&mut self, by: usize, kinds: impl IntoIterator<Item = EventKind>) {
        let at = self.now;
        self.trace.extend(kinds.into_iter().map(|kind| Reported { at, by, kind }));
    }

    /// Closes one side of a link at once. The other side is told, if the path is open.
    pub(super) fn disconnect(&mut self, i: usize, node: &NodeId) {
        let Some(LinkEnd { peer, .. }) = self.link(i, node).cloned() else { return };
        let here = self.nodes[i].peer_info();
        let other = self.linked(i, node);
        self.push(self.now, SimEvent::Reset { at: i, peer: peer.into() });
        if let Some(to) = other {
            self.transmit(i, to, 0, SimEvent::Reset { at: to, peer: here.into() });
        }
    }

    pub(super) fn send(&mut self, from: usize, to: &NodeId, bytes: Vec<u8>) {
        let Some(LinkEnd { peer, .. }) = self.link(from, to) else { return };
        let link = (self.nodes[from].life(), peer.life.get());
        let to = self.answering(peer.addr);
        for bytes in self.versions.datagrams(from, bytes) {
            self.traffic.count_datagram(&bytes);
            self.nodes[from].work.count_packet(bytes.len());
            if let Some(to) = to {
                let len = bytes.len();
                self.transmit(from, to, len, SimEvent::Datagram { from, to, link, bytes });
            }
        }
    }
}
