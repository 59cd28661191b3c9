//! Exchanges that are reliable while their path is open: a dial, or a request with its answer. Each leg is a packet
//! that may be lost. As in QUIC, it is sent again after three round trips (at least 50 ms), and then at doubling
//! intervals, until the exchange times out.
//!
//! A dial has four legs: the two round trips of the handshake and the hellos. The dialled side has a link at the third
//! leg, the dialling side at the fourth.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::RequestToken;
use cluster_manager::internal::engine::DialFailure;
use cluster_manager::membership::SeedFailure;
use cluster_pool::pool::DialTarget;
use cluster_types::{Instant, JoinFailure, NodeId};

use super::{EngineWorld, SimEvent};
use crate::later;

/// A request that is not answered fails after this time, as in the driver.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A dial that is not answered fails after this time, as in the pool.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest time before a leg is sent again.
const RETRY_MIN: Duration = Duration::from_millis(50);

/// The length of a handshake packet.
const HANDSHAKE_LEN: usize = 1_200;

/// The leg at which the dialled side has a link.
const LINKED_THERE: u8 = 2;

/// The leg at which the dialling side has a link.
const LINKED_HERE: u8 = 3;

#[derive(Debug)]
enum What {
    Dial(DialTarget),
    /// The dialled side has no room for the handshake.
    Refusal(DialTarget),
    /// A dial that has timed out, which the dialled side cannot know.
    AbandonedDial,
    /// Asks who listens at an address: only the first half of a dial.
    Visit(SocketAddr),
    /// The token is `None` if the node's engine did not make the request.
    Request {
        token: Option<RequestToken>,
        kind: u16,
        body: Vec<u8>,
    },
    Answer {
        token: Option<RequestToken>,
        outcome: Result<(u16, Vec<u8>), String>,
    },
}

/// An exchange of packets between two nodes.
#[derive(Debug)]
pub(super) struct Exchange {
    from: usize,
    from_life: u64,
    /// The index of the other node, and the life of it that has answered, once one has.
    to: usize,
    to_life: Option<u64>,
    /// The leg in flight.
    leg: u8,
    what: What,
    deadline: Instant,
}

impl Exchange {
    /// The sender and the receiver of a leg.
    const fn ends(&self, leg: u8) -> (usize, usize) {
        if leg.is_multiple_of(2) { (self.from, self.to) } else { (self.to, self.from) }
    }

    /// What remains after a timeout: the first leg may still wait at a busy node, which will work on it in vain.
    fn abandoned(&self) -> Option<Self> {
        let what = match &self.what {
            What::Dial(_) if self.leg == 0 => What::AbandonedDial,
            What::Request { token: Some(_), kind, body } => {
                What::Request { token: None, kind: *kind, body: body.clone() }
            }
            _ => return None,
        };
        Some(Self { what, deadline: self.deadline + DIAL_TIMEOUT, ..*self })
    }

    const fn len(&self) -> usize {
        match &self.what {
            What::Dial(_) | What::AbandonedDial | What::Visit(_) => HANDSHAKE_LEN,
            What::Request { body, .. } => body.len(),
            What::Answer { outcome: Ok((_, body)), .. } => body.len(),
            What::Answer { .. } | What::Refusal(_) => 0,
        }
    }
}

impl EngineWorld {
    pub(super) fn begin_dial(&mut self, from: usize, target: DialTarget) {
        self.traffic.count_dial();
        let to = self.by_addr.get(&target.addr).copied().filter(|to| *to != from);
        self.begin(from, to, What::Dial(target), DIAL_TIMEOUT);
    }

    pub(super) fn begin_visit(&mut self, from: usize, addr: SocketAddr) {
        self.traffic.count_dial();
        let to = self.by_addr.get(&addr).copied().filter(|to| *to != from);
        self.begin(from, to, What::Visit(addr), REQUEST_TIMEOUT);
    }

    pub(super) fn begin_request(&mut self, from: usize, to: &NodeId, token: RequestToken, kind: u16, body: Vec<u8>) {
        let body = self.versions.body(from, kind, body);
        self.traffic.count_request(body.len());
        let to = self.linked(from, to);
        self.begin(from, to, What::Request { token: Some(token), kind, body }, REQUEST_TIMEOUT);
    }

    /// Sends a request that the node's engine did not make.
    pub(super) fn begin_unasked(&mut self, from: usize, to: &NodeId, kind: u16, body: Vec<u8>) {
        self.traffic.count_request(body.len());
        let to = self.linked(from, to);
        self.begin(from, to, What::Request { token: None, kind, body }, REQUEST_TIMEOUT);
    }

    fn begin(&mut self, from: usize, to: Option<usize>, what: What, timeout: Duration) {
        let id = self.next_exchange;
        self.next_exchange += 1;
        let (from_life, deadline) = (self.nodes[from].life(), self.now + timeout);
        let exchange = Exchange { from, from_life, to: to.unwrap_or(from), to_life: None, leg: 0, what, deadline };
        self.exchanges.insert(id, exchange);
        if to.is_some() {
            self.try_leg(id, 0, 0);
        }
        self.push(deadline, SimEvent::Expire { node: from, exchange: id });
    }

    /// Sends a leg, for the first time or again.
    pub(super) fn try_leg(&mut self, id: u64, leg: u8, repeats: u32) {
        let Some(exchange) = self.exchanges.get(&id).filter(|exchange| exchange.leg == leg) else { return };
        let ((sender, taker), len, deadline) =
            (exchange.ends(leg), exchange.len().min(HANDSHAKE_LEN), exchange.deadline);
        self.nodes[sender].work.count_packet(if repeats == 0 { exchange.len() } else { len });
        let through = SimEvent::Through { node: taker, exchange: id, leg };
        self.transmit(sender, taker, len, through);
        let pause = (self.paths.round_trip(sender, taker) * 3).max(RETRY_MIN) * 2_u32.saturating_pow(repeats.min(10));
        if self.now + pause < deadline {
            self.push(self.now + pause, SimEvent::Again { node: sender, exchange: id, leg, repeats: repeats + 1 });
        }
    }

    /// Handles the arrival of a leg.
    pub(super) fn take_leg(&mut self, taker: usize, id: u64, leg: u8) {
        let exchange = self.exchanges.get_mut(&id).filter(|exchange| exchange.leg == leg);
        self.nodes[taker].work.count_packet(exchange.as_deref().map_or(0, Exchange::len));
        let Some(exchange) = exchange else { return };
        let (from, to) = (exchange.from, exchange.to);
        let there = self.nodes[to].life();
        if self.nodes[from].life() != exchange.from_life || *exchange.to_life.get_or_insert(there) != there {
            // One of the two processes has restarted since and does not know the exchange.
            return;
        }
        if leg == 0 && matches!(exchange.what, What::Dial(_) | What::AbandonedDial) {
            return self.take_dial(id, to);
        }
        exchange.leg += 1;
        match &exchange.what {
            What::AbandonedDial => {}
            What::Refusal(_) => self.fail(id, "too many handshakes at once"),
            What::Dial(_) => self.advance_dial(id, leg, (from, to)),
            What::Visit(_) if leg == 0 => self.try_leg(id, 1, 0),
            What::Visit(addr) => {
                let addr = *addr;
                self.exchanges.remove(&id);
                let there = self.nodes[to].engine.swim().own();
                let found = (there.node == self.nodes[from].name).then_some((there.life, there.incarnation));
                self.nodes[from].engine.handle_rival(self.now, addr, found);
            }
            What::Request { .. } => self.answer(id, (from, to)),
            What::Answer { .. } => {
                if let Some(Exchange { what: What::Answer { token, outcome }, .. }) = self.exchanges.remove(&id) {
                    self.note_heard(from, to);
                    if let Some(token) = token {
                        self.nodes[from].engine.handle_answer(self.now, token, outcome);
                    }
                }
            }
        }
    }

    /// Handles the first packet of a dial.
    fn take_dial(&mut self, id: u64, to: usize) {
        let was_empty = self.nodes[to].backlog.is_empty();
        if self.nodes[to].cpu.is_none() {
            self.answer_dial(id, true);
        } else if !self.nodes[to].backlog.push(self.now, id) {
            self.answer_dial(id, false);
        } else if was_empty {
            self.push(self.now, SimEvent::Accept { node: to });
        }
    }

    /// Begins one handshake, and refuses the dials that have waited too long.
    pub(super) fn accept_next(&mut self, node: usize) {
        while let Some((id, is_accepted)) = self.nodes[node].backlog.pop(self.now) {
            self.answer_dial(id, is_accepted);
            if is_accepted {
                break;
            }
        }
        if !self.nodes[node].backlog.is_empty() {
            self.push(self.now, SimEvent::Accept { node });
        }
    }

    fn answer_dial(&mut self, id: u64, is_accepted: bool) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        exchange.leg = 1;
        if is_accepted {
            self.nodes[exchange.to].work.handshakes += 1;
        } else if let What::Dial(target) = &exchange.what {
            exchange.what = What::Refusal(target.clone());
        }
        self.try_leg(id, 1, 0);
    }

    fn advance_dial(&mut self, id: u64, leg: u8, (from, to): (usize, usize)) {
        let now = self.now;
        match leg {
            1 => {
                self.nodes[from].work.handshakes += 1;
                let wrong = self.exchanges.get(&id).is_some_and(|exchange| match &exchange.what {
                    What::Dial(target) => target.node.as_ref().is_some_and(|wanted| *wanted != self.nodes[to].name),
                    _ => false,
                });
                if wrong {
                    let is = self.nodes[to].name.clone();
                    return self.fail(id, &format!("the certificate there says {is}"));
                }
            }
            LINKED_THERE => {
                let here = self.nodes[from].peer_info();
                self.raise_link(to, here, from);
            }
            LINKED_HERE => {
                let there = self.nodes[to].peer_info();
                let name = there.node.clone();
                self.raise_link(from, there, to);
                if let Some(Exchange { what: What::Dial(target), .. }) = self.exchanges.remove(&id) {
                    self.nodes[from].engine.handle_dialled(now, &target, Ok(name));
                }
                return;
            }
            _ => {}
        }
        self.try_leg(id, leg + 1, 0);
    }

    fn answer(&mut self, id: u64, (from, to): (usize, usize)) {
        let here = self.nodes[from].peer_info();
        if self.nodes[to].links.get(self.nodes[from].number).is_none_or(|end| end.peer.life != here.life) {
            return self.refuse_link(to, from);
        }
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        let What::Request { token, kind, body } = &mut exchange.what else { return };
        let (token, kind, body) = (*token, *kind, std::mem::take(body));
        let answer = self.nodes[to].engine.handle_request(self.now, &here, kind, &body);
        let lie = self.lying_answer(to);
        let answer = lie.or_else(|| answer.map(|(kind, body)| (kind, self.versions.body(to, kind, body))));
        if self.versions.is_later(from) {
            // A later version also asks for something unknown here, and is told that it is not supported.
            let unsupported = self.nodes[to].engine.handle_request(self.now, &here, later::KIND, later::FIELD);
            assert_eq!(unsupported, Some((44, Vec::new())), "a request of a later version at node {to}");
        }
        self.traffic.count_answer(answer.as_ref().map_or(0, |(_, body)| body.len()));
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        exchange.what = What::Answer { token, outcome: answer.ok_or_else(|| "refused".to_owned()) };
        self.note_heard(to, from);
        self.try_leg(id, 1, 0);
    }

    /// Ends an exchange that has timed out.
    pub(super) fn expire(&mut self, id: u64) {
        let Some(exchange) = self.exchanges.get(&id) else { return };
        let (from, to, leg) = (exchange.from, exchange.to, exchange.leg);
        if self.nodes[from].life() != exchange.from_life {
            self.exchanges.remove(&id);
            return;
        }
        let abandoned = exchange.abandoned().filter(|_| self.nodes[to].cpu.is_some());
        let dialled = match &exchange.what {
            What::Dial(target) | What::Refusal(target) => Some(target.addr),
            What::AbandonedDial | What::Visit(_) | What::Request { .. } | What::Answer { .. } => None,
        };
        if dialled.is_some() && leg > LINKED_THERE {
            // The dialled side has a link that the dialling side never got. It is told so, if the path is open.
            let peer = self.nodes[from].peer_info().into();
            self.transmit(from, to, 0, SimEvent::Reset { at: to, peer });
        }
        let what = dialled.map_or_else(|| "no answer in time".to_owned(), |addr| format!("no answer from {addr}"));
        self.fail(id, &what);
        if let Some(exchange) = abandoned {
            self.push(exchange.deadline, SimEvent::Expire { node: from, exchange: id });
            self.exchanges.insert(id, exchange);
        }
    }

    fn fail(&mut self, id: u64, why: &str) {
        let now = self.now;
        let Some(Exchange { from, what, .. }) = self.exchanges.remove(&id) else { return };
        let is_abandoned =
            matches!(what, What::AbandonedDial | What::Request { token: None, .. } | What::Answer { token: None, .. });
        self.nodes[from].work.failures += u64::from(!is_abandoned);
        let engine = &mut self.nodes[from].engine;
        match what {
            What::AbandonedDial => {}
            What::Refusal(target) => {
                let failure = SeedFailure { failure: JoinFailure::Busy, reason: why.to_owned() };
                engine.handle_dialled(now, &target, Err(DialFailure::Reason(failure)));
            }
            What::Dial(target) => engine.handle_dialled(now, &target, Err(DialFailure::Reason(why.into()))),
            What::Visit(addr) => engine.handle_rival(now, addr, None),
            What::Request { token, .. } | What::Answer { token, .. } => {
                if let Some(token) = token {
                    engine.handle_answer(now, token, Err(why.to_owned()));
                }
            }
        }
    }
}
