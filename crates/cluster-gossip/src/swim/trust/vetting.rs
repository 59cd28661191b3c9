//! What follows from a [`Belief`]: questions, corrections and blame.
//!
//! A peer that keeps making impossible statements is ignored for a while. Its probes and answers, and what it says about
//! itself, still count.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Claim, Instant, NodeId, State};

use super::belief::{Belief, TrustContext};
use super::ledger::FailureReport;
use super::parked::Waiting;
use crate::sites;
use crate::swim::known::records::Arrival;
use crate::swim::shared::timers::SyncPartner;
use crate::swim::{Output, Swim};
use crate::wire::{Entry, Request, Update};

impl Swim {
    /// The part of an entry that can be believed now, given its sender.
    pub(crate) fn vet(&mut self, now: Instant, mut entry: Entry, from: &NodeId, arrival: Arrival) -> Option<Entry> {
        let Self { links, unproven, config, .. } = &*self;
        let (records, assessment) = (self.records(now), self.assessment(now, &entry.update.claim.node));
        let (is_muted, seal) = (self.ledger.is_muted(now, from), &*self.seal);
        let belief =
            TrustContext { from, is_muted, records, assessment, links, unproven, seal, config }.believe(&mut entry);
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
                self.timers.sync_soon(now, &mut self.draws);
                return self.ledger.note_contest(now, &claim.node, from).then_some(entry);
            }
            Belief::UnknownFailed if arrival == Arrival::FirstList => {
                // A node that knew its cluster has lacked this member, so its older peers may lack it too.
                if self.has_whole_view() {
                    self.timers.sync_soon_with(now, SyncPartner::OtherThan(from.clone()), &mut self.draws);
                }
                return Some(entry);
            }
            Belief::UnknownFailed => match self.ledger.note_failure_report(now, &claim.node, from) {
                FailureReport::Confirmed => return Some(entry),
                FailureReport::New => {
                    // The list of a peer that this node has just met is believed. Any other report needs a second member.
                    let partner = if self.has_just_met(now, from) { SyncPartner::Only } else { SyncPartner::OtherThan };
                    self.timers.sync_soon_with(now, partner(from.clone()), &mut self.draws);
                }
                FailureReport::Unconfirmed => {}
            },
            Belief::Overtaken => self.show_own_record(now, from),
            Belief::ExceedsOwnClaim => self.ask_for_own_claim(now, claim, from),
            Belief::Unproven => {
                self.stats.unproven += 1;
                if claim.state.is_self_declared() {
                    reachable!(sites::UNPROVEN);
                    self.send_proven_claim(&claim.node, from);
                }
            }
            Belief::Forged => self.refuse_forged(now, from),
            Belief::Muted => self.stats.muted += 1,
            Belief::Ignore => {}
        }
        None
    }

    /// Tells a member which incarnation is recorded for it. If it never had that one, it refutes it with a higher one.
    fn show_own_record(&mut self, now: Instant, member: &NodeId) {
        if let Some(held) = self.view.claim(member).filter(|_| self.ledger.may_ask(now, member, Some(member))) {
            let update = Update::unproven(Claim { state: State::Alive, ..held.clone() });
            self.outbox
                .request(member, &Request::Push(vec![Entry { update, metadata: None, gone_for: Duration::ZERO }]));
        }
    }

    /// Asks the sender of an accusation for the claim that it is about. The accusation will be repeated.
    fn ask_for_own_claim(&mut self, now: Instant, accusation: &Claim, from: &NodeId) {
        reachable!(sites::BEYOND_ITS_WORD);
        let node = &accusation.node;
        self.send_proven_claim(node, from);
        if self.links.has(from) && self.ledger.may_ask(now, from, Some(node)) {
            let is_other_life = |held: &Claim| held.state == State::Alive && held.life != accusation.life;
            if accusation.state == State::Failed && self.records(now).held(node).is_some_and(is_other_life) {
                // Even without a signature, this makes the sender ask the member itself.
                self.corrections.schedule(from, node);
            }
            self.outbox.request(from, &Request::Metadata(vec![node.clone()]));
        }
    }

    pub(crate) fn park(&mut self, now: Instant, waiting: Waiting, from: &NodeId) {
        self.stats.parked_over_limit += u64::from(!self.parked.park(now, waiting, from, self.links.has(from)));
    }

    pub(crate) fn refuse_forged(&mut self, now: Instant, from: &NodeId) {
        reachable!(sites::FORGED);
        self.stats.forged += 1;
        self.note_violation(now, from);
    }

    /// Holds an invalid or impossible statement against a peer.
    pub(crate) fn note_violation(&mut self, now: Instant, peer: &NodeId) {
        if self.links.has(peer) {
            self.ledger.note_violation(now, peer, self.config.mute);
        }
    }

    /// A peer says that a process is alive, but here another process of that member has failed since. Verdicts are not
    /// signed, so that one may be invented, and the peers do not pass such a verdict on. Only the member itself can
    /// settle this: once it is linked, it hears the verdict and refutes it. The address is not proven either, so each
    /// peer can cause only one such dial a second.
    pub(crate) fn check_disputed_life(&mut self, now: Instant, incoming: &Claim, from: &NodeId) {
        let is_disputed = |held: &Claim| held.state == State::Failed && held.life != incoming.life;
        if incoming.state == State::Alive
            && self.view.claim(&incoming.node).is_some_and(is_disputed)
            && self.leaving.is_none()
            && self.ledger.may_ask(now, from, None)
        {
            self.outbox.emit(Output::Dial { node: incoming.node.clone(), addr: incoming.addr });
        }
    }

    /// Corrects a peer that says more about a member than the member itself has said, if the member's own claim is
    /// proven here.
    fn send_proven_claim(&mut self, node: &NodeId, to: &NodeId) {
        if self.view.get(node).is_some_and(|known| known.proof.is_some() && known.state() == State::Alive) {
            self.corrections.schedule(to, node);
        }
    }

    /// Until when a member is ignored because it kept making impossible statements. `None` if it is not ignored.
    #[must_use]
    pub fn muted_until(&self, peer: &NodeId) -> Option<Instant> {
        self.ledger.muted().get(peer).copied()
    }

    /// The members that are ignored.
    pub fn muted(&self) -> impl Iterator<Item = &NodeId> {
        self.ledger.muted().keys()
    }

    /// How often a linked peer has sent something invalid or impossible since its link came up.
    #[must_use]
    pub fn violations(&self, peer: &NodeId) -> u64 {
        self.ledger.violations(peer)
    }
}
