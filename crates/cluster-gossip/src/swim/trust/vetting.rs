//! What follows from a [`Belief`]: questions, corrections and blame.
//!
//! A peer that keeps making impossible statements is ignored for a while. Its probes and answers, and what it says about
//! itself, still count.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Claim, Instant, NodeId, State};

use super::Trust;
use super::belief::{Belief, TrustContext};
use super::ledger::FailureReport;
use super::parked::Waiting;
use crate::sites;
use crate::swim::known::records::Arrival;
use crate::swim::output::Output;
use crate::swim::shared::timers::SyncPartner;
use crate::wire::{Entry, Request, Update};

impl Trust<'_> {
    /// The part of an entry that can be believed now, given its sender.
    pub(crate) fn vet(&mut self, now: Instant, mut entry: Entry, from: &NodeId, arrival: Arrival) -> Option<Entry> {
        let context = TrustContext {
            from,
            is_muted: self.state.ledger.is_muted(now, from),
            records: self.shared.records(now),
            assessment: self.shared.assessment(now, &entry.update.claim.node),
            links: &self.shared.links,
            unproven: &self.shared.unproven,
            seal: &*self.shared.seal,
        };
        let belief = context.believe(&mut entry);
        let claim = &entry.update.claim;
        match belief {
            Belief::Accept => return Some(entry),
            Belief::Park => self.park(now, Waiting::Entry(entry), from),
            Belief::AcceptAndPark => {
                self.park(now, Waiting::Entry(entry.clone()), from);
                entry.update.proof = None;
                return Some(entry);
            }
            Belief::Contests => {
                self.shared.timers.sync_soon(now, &mut self.shared.draws);
                return self.state.ledger.note_contest(now, &claim.node, from).then_some(entry);
            }
            Belief::UnknownFailed if arrival == Arrival::FirstList => {
                // A node that knew its cluster has lacked this member, so its older peers may lack it too.
                if self.shared.first_view.is_whole() {
                    let partner = SyncPartner::OtherThan(from.clone());
                    self.shared.timers.sync_soon_with(now, partner, &mut self.shared.draws);
                }
                return Some(entry);
            }
            Belief::UnknownFailed => match self.state.ledger.note_failure_report(now, &claim.node, from) {
                FailureReport::Confirmed => return Some(entry),
                FailureReport::New => {
                    // The list of a peer that this node has just met is believed. Any other report needs a second member.
                    let partner =
                        if self.shared.has_just_met(now, from) { SyncPartner::Only } else { SyncPartner::OtherThan };
                    self.shared.timers.sync_soon_with(now, partner(from.clone()), &mut self.shared.draws);
                }
                FailureReport::Unconfirmed => {}
            },
            Belief::Overtaken => self.show_own_record(now, from),
            Belief::ExceedsOwnClaim => self.ask_for_own_claim(now, claim, from),
            Belief::Unproven => {
                self.shared.stats.unproven += 1;
                if claim.state.is_self_declared() {
                    reachable!(sites::UNPROVEN);
                    self.send_proven_claim(&claim.node, from);
                }
            }
            Belief::Forged => self.refuse_forged(now, from),
            Belief::Muted => self.shared.stats.muted += 1,
            Belief::Ignore => {}
        }
        None
    }

    /// Tells a member which incarnation is recorded for it. If it never had that one, it refutes it with a higher one.
    fn show_own_record(&mut self, now: Instant, member: &NodeId) {
        if let Some(held) =
            self.shared.view.claim(member).filter(|_| self.state.ledger.may_ask(now, member, Some(member)))
        {
            let update = Update::unproven(Claim { state: State::Alive, ..held.clone() });
            let entry = Entry { update, metadata: None, gone_for: Duration::ZERO };
            self.shared.outbox.request(member, &Request::Push(vec![entry]));
        }
    }

    /// Asks the sender of an accusation for the claim that it is about. The accusation will be repeated.
    fn ask_for_own_claim(&mut self, now: Instant, accusation: &Claim, from: &NodeId) {
        reachable!(sites::BEYOND_ITS_WORD);
        let node = &accusation.node;
        self.send_proven_claim(node, from);
        if self.shared.links.has(from) && self.state.ledger.may_ask(now, from, Some(node)) {
            let is_other_life = |held: &Claim| held.state == State::Alive && held.life != accusation.life;
            if accusation.state == State::Failed && self.shared.records(now).held(node).is_some_and(is_other_life) {
                // Even without a signature, this makes the sender ask the member itself.
                self.gossip().correct_about(from, node);
            }
            self.shared.outbox.request(from, &Request::Metadata(vec![node.clone()]));
        }
    }

    pub(super) fn park(&mut self, now: Instant, waiting: Waiting, from: &NodeId) {
        self.shared.stats.parked_over_limit +=
            u64::from(!self.state.parked.park(now, waiting, from, self.shared.links.has(from)));
    }

    pub(super) fn refuse_forged(&mut self, now: Instant, from: &NodeId) {
        reachable!(sites::FORGED);
        self.shared.stats.forged += 1;
        self.note_violation(now, from);
    }

    /// Holds an invalid or impossible statement against a peer.
    pub(crate) fn note_violation(&mut self, now: Instant, peer: &NodeId) {
        if self.shared.links.has(peer) {
            self.state.ledger.note_violation(now, peer, self.shared.config.mute);
        }
    }

    /// A peer says that a process is alive, but here another process of that member has failed since. Verdicts are not
    /// signed, so that one may be invented, and the peers do not pass such a verdict on. Only the member itself can
    /// settle this: once it is linked, it hears the verdict and refutes it. The address is not proven either, so each
    /// peer can cause only one such dial a second.
    pub(crate) fn check_disputed_life(&mut self, now: Instant, incoming: &Claim, from: &NodeId) {
        let is_disputed = |held: &Claim| held.state == State::Failed && held.life != incoming.life;
        if incoming.state == State::Alive
            && self.shared.view.claim(&incoming.node).is_some_and(is_disputed)
            && self.shared.leaving.is_none()
            && self.state.ledger.may_ask(now, from, None)
        {
            self.shared.outbox.emit(Output::Dial { node: incoming.node.clone(), addr: incoming.addr });
        }
    }

    /// Corrects a peer that says more about a member than the member itself has said, if the member's own claim is
    /// proven here.
    fn send_proven_claim(&mut self, node: &NodeId, to: &NodeId) {
        if self.shared.view.get(node).is_some_and(|known| known.proof.is_some() && known.state() == State::Alive) {
            self.gossip().correct_about(to, node);
        }
    }

    /// Requests the certificates that the statements of the present input wait for.
    pub(crate) fn request_certificates(&mut self) {
        while let Some((from, request)) = self.state.parked.poll_request() {
            self.shared.outbox.request(&from, &request);
        }
    }

    /// Takes the statements that wait for certificates, with their senders.
    pub(crate) fn take_parked(&mut self, now: Instant) -> Vec<(Waiting, NodeId)> {
        self.state.parked.take(now)
    }

    /// The link to a peer has ended. Its next one begins without violations.
    pub(crate) fn forget_violations(&mut self, peer: &NodeId) {
        self.state.ledger.handle_link_down(peer);
    }

    /// Listens again to members that were ignored for long enough, and forgets old reports.
    pub(crate) fn expire_ledger(&mut self, now: Instant) {
        self.state.ledger.expire(now, |node| self.shared.view.get(node).is_some());
    }
}
