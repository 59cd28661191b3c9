//! Passes packets and changes of the history to the voter and the candidate of a lease.

use std::time::Duration;

use cluster_types::{Instant, NodeId};

use super::Lease;
use crate::message::Ask;
use crate::packet::{Packet, Ticket};
use crate::voter::Limits;

impl Lease {
    pub(super) fn follow_history(&mut self, now: Instant) {
        self.exchange.note_client(now, self.is_client && !self.candidate.is_idle());
        self.exchange.decide(now, &mut self.voter, self.candidate.quorum().is_voting(now));
        let history = &self.exchange.history;
        self.candidate.set_era(self.exchange.asked_era(), history.is_open());
        let leaves_out = history.own_era().zip(self.leaves_out.as_ref()).filter(|_| history.is_open());
        self.candidate.set_leaves_out(leaves_out.map(|(era, out)| era.roster.bits(|voter| out.contains(voter))));
    }

    pub(super) fn receive(&mut self, now: Instant, from: &NodeId, packet: Packet) {
        match packet {
            Packet::Status(status, presence) => {
                // A bystander's floor stands for no grant, and must not push the tokens ahead.
                if status.era.is_some() || status.is_pledged {
                    self.voter.floors.note(status.floor);
                }
                if self.exchange.handle_status(now, from, status, presence) {
                    self.candidate.ask_now(from);
                }
            }
            Packet::Ask(ask, tickets) => self.answer(now, from, ask, &tickets),
            Packet::Ack(ack, remarks) => {
                self.voter.floors.note(ack.floor);
                self.candidate.handle_ack(now, from, &ack, &remarks);
            }
            Packet::Free(names) => self.candidate.handle_free(from, &names),
        }
    }

    fn answer(&mut self, now: Instant, from: &NodeId, ask: Ask, tickets: &[Ticket]) {
        let history = &mut self.exchange.history;
        let Some(era) = history.own_era().filter(|era| era.id() == ask.era) else {
            return self.exchange.tell(from, true);
        };
        let limits = Limits {
            term: if history.abstention(now).is_none() { era.longest } else { Duration::ZERO },
            ceiling: history.ceiling(),
            bit: era.roster.bits(|voter| voter == from),
        };
        history.reserve(now, ask.claims.iter().map(|claim| claim.token).max().unwrap_or(0));
        let ack = self.voter.handle_ask(now, from, ask, tickets, limits);
        self.outbox.extend(ack.map(|ack| (from.clone(), ack)));
    }
}
