//! Merging incoming updates into the view.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::planted;
use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Incarnation, Instant, Member, NodeId, State};

use super::Exchange;
use crate::sites;
use crate::swim::known::records::Arrival;
use crate::swim::known::unproven::is_same_process;
use crate::swim::members::reaping::retention;
use crate::swim::output::PeerInfo;
use crate::swim::trust::parked::Waiting;
use crate::swim::verdict::reported::{Reporter, is_reported_verdict};
use crate::wire::{DatagramKind, Entry, Update};

/// Whether an outdated update shows that its sender still acts on a mistake: it believes that a member is alive which
/// is gone, or repeats an accusation that was refuted.
fn is_old_news(incoming: &Claim, held: &Claim) -> bool {
    let revives = incoming.state.is_live() && !held.state.is_live();
    let accuses = !incoming.state.is_self_declared() && held.state.is_live();
    held.supersedes(incoming) && (revives || (accuses && incoming.incarnation < held.incarnation))
}

/// Whether a verdict is on a member that is down here, but on a process, or with metadata, that this node has never heard
/// the member announce. Verdicts are not signed, so that needs proof like an unknown member.
fn is_unheard_of_failure(incoming: &Claim, held: &Claim) -> bool {
    let is_known =
        held.state != State::Left && is_same_process(incoming, held) && incoming.meta_version == held.meta_version;
    incoming.state == State::Failed && !held.state.is_live() && !is_known
}

/// Only for the planted bug.
fn with_wrong_port(mut claim: Claim) -> Claim {
    if claim.node.as_str().ends_with('1') {
        claim.addr.set_port(claim.addr.port() + 1);
    }
    claim
}

/// Only for the planted bug.
fn is_equally_recent(incoming: &Claim, held: Option<&Member>) -> bool {
    held.is_some_and(|held| held.claim.incarnation == incoming.incarnation && held.state() != incoming.state)
}

impl Exchange<'_> {
    /// Merges one update from `from`.
    pub(crate) fn learn(&mut self, now: Instant, update: Update, from: &NodeId) {
        self.learn_entry(now, Entry { update, metadata: None, gone_for: Duration::ZERO }, from, Arrival::Single);
    }

    pub(super) fn learn_entry(&mut self, now: Instant, entry: Entry, from: &NodeId, arrival: Arrival) {
        if entry.update.claim.node == self.shared.own.node {
            self.prober().note_accused(now, &entry.update, from);
            return self.trust().handle_own_claim(now, &entry.update.claim, from);
        }
        if !self.shared.records(now).is_plausible(&entry.update.claim, self.shared.wall_clock.latest_unix_ms(now)) {
            reachable!(sites::IMPLAUSIBLE);
            self.shared.stats.implausible += 1;
            return self.trust().note_violation(now, from);
        }
        if let Some(entry) = self.trust().vet(now, entry, from, arrival) {
            self.merge_entry(now, entry, from, arrival);
        }
    }

    /// Merges an entry that is believed.
    fn merge_entry(&mut self, now: Instant, entry: Entry, from: &NodeId, arrival: Arrival) {
        let Entry { update: Update { claim, vote, proof }, metadata, gone_for } = entry;
        let first_hand = self.shared.links.is_from_subject(from, &claim);
        let is_proven = first_hand || proof.is_some();
        self.verdicts().reconcile_unshared(now, &claim, arrival);
        let known = self.shared.view.get(&claim.node).map(|known| Arc::clone(&known.member));
        let claim = self.shared.records(now).share_facts(claim, known.as_deref());
        let claim = if known.is_none() && planted!(WrongAddress) { with_wrong_port(claim) } else { claim };
        // A member that still takes part here must first be declared gone.
        let takes_part = known.as_deref().is_some_and(|known| known.state().keeps_its_place());
        if gone_for >= retention(&self.shared.config, claim.state) && !takes_part {
            return self.members().forget_with_others(now, &claim);
        }
        if known.is_none() && is_proven && self.shared.records(now).overrides_unconfirmed(&claim) {
            self.shared.tombstones.remove(&claim.node);
        }
        if known.is_none() && !self.members().may_enter(now, &claim, from) {
            return;
        }
        let reporter = Reporter::new(from, arrival, self.shared.config.budget.total());
        let is_reported = known.as_deref().is_some_and(|known| is_reported_verdict(&claim, known));
        if is_reported {
            reachable!(sites::VERDICT_DOUBTED);
        }
        let claim = if is_reported { Claim { state: State::Suspect, ..claim } } else { claim };
        let node = claim.node.clone();
        let incoming = claim.clone();
        let wins = known.as_ref().is_none_or(|known| claim.supersedes(&known.claim));
        let withdraws = !wins && is_proven && self.shared.records(now).overrides_unconfirmed(&claim);
        let wins = wins || withdraws;
        let wins = wins || (planted!(AcceptEqualIncarnation) && is_equally_recent(&claim, known.as_deref()));
        sometimes!(sites::OLD_NEWS, !wins);
        if wins {
            self.shared.isolation.clear_unshared(&node);
            let is_self_declared = claim.state.is_self_declared();
            let is_join = known.is_none() && claim.state == State::Alive;
            match arrival {
                _ if is_join && !self.shared.surge.note_join(now, &claim, self.shared.view.live()) => {
                    self.members().adopt_in_surge(now, claim)
                }
                Arrival::Single | Arrival::List => self.members().adopt(now, claim, known.as_deref()),
                Arrival::Bulk | Arrival::FirstList => self.members().adopt_quietly(now, claim, known.as_deref()),
            }
            if let Some(known) = self.shared.view.get_mut(&node).filter(|_| is_self_declared) {
                known.proof = proof.clone();
                known.first_hand = first_hand;
            }
            self.shared.view.forget_by(&node, now + self.shared.config.reap_after - gone_for);
        } else if self.shared.records(now).is_recorded(&incoming) {
            self.shared.view.confirm(&node, proof.clone(), first_hand);
        } else if known.as_ref().is_some_and(|known| is_old_news(&incoming, &known.claim)) {
            self.gossip().correct_about(from, &node);
            self.trust().check_disputed_life(now, &incoming, from);
        }
        let is_new = known.as_deref().is_none_or(|known| wins && is_unheard_of_failure(&incoming, &known.claim));
        let shown = self.look_for_proof(now, &node, is_new);
        if is_reported {
            self.verdicts().handle_reported_verdict(now, &incoming, reporter);
            // A leaving node does not wait for members that may be dead.
            if let Some(leave) = &mut self.shared.leaving {
                leave.stop_waiting_for(&node);
            }
        }
        let can_relay_vote = vote.is_some() && self.shared.records(now).can_relay(proof.as_ref());
        if wins && incoming.state == State::Suspect && !can_relay_vote {
            // There is no vote, or none that can be passed on. Gossip the suspicion itself, so that the member's
            // observers probe it and the member hears of it.
            self.gossip().announce(node.clone());
        }
        let Some(&Claim { life, incarnation, meta_version: version, state, .. }) = self.shared.view.claim(&node) else {
            return;
        };
        let of_this_incarnation = (incoming.life, incoming.incarnation) == (life, incarnation);
        if incoming.state == State::Suspect && state == State::Suspect && of_this_incarnation {
            if let Some(vote) = vote {
                if known.is_none() && !planted!(NewcomerPutsOff) {
                    self.shared.view.date_new_suspect(&node, now - vote.age - vote.silence);
                }
                self.verdicts().handle_vote(now, &node, (vote, proof), from);
            }
            self.verdicts().confirm_suspicion(now, &node);
            if wins {
                self.prober().probe_accused(now, &node);
            }
        }
        // Metadata belongs to the version with which it was sent, and to no other.
        let of_this_version = (incoming.life, incoming.meta_version) == (life, version);
        let held =
            metadata.is_some_and(|metadata| of_this_version && self.members().store_metadata(now, &node, metadata));
        if wins {
            self.members().fetch_metadata(now, &node, from, known.is_none());
        }
        if state != State::Alive && is_new && self.shared.unproven.has(&node) {
            self.members().ask_about_down_members_soon(now);
        }
        if wins || held || shown {
            self.members().publish_with(now, &node, None, withdraws);
        }
    }

    /// Finds out whether a member is unproven. Returns whether to publish it again.
    fn look_for_proof(&mut self, now: Instant, node: &NodeId, is_new: bool) -> bool {
        let lacks_proof = self.shared.unproven.has(node) || (is_new && self.shared.demands_proofs());
        if !lacks_proof {
            return false;
        }
        let Some(known) = self.shared.view.get(node) else { return false };
        self.shared.unproven.handle_record(now, known, self.shared.links.get(node), is_new)
    }

    /// A link to a known member came up. What its hello says counts as the member's own claim.
    pub(crate) fn merge_hello(&mut self, now: Instant, peer: &PeerInfo) {
        let Some(known) = self.shared.view.claim(&peer.node).or_else(|| self.shared.tombstones.get(&peer.node)) else {
            return;
        };
        let Claim { state, life, .. } = *known;
        self.learn(now, Update { claim: peer.claim(), vote: None, proof: peer.proof.clone() }, &peer.node);
        if life != peer.life || !state.is_live() {
            // It may know nothing of this node, or believe what one part of the cluster believed while it was away.
            self.gossip().sync_with(now, &peer.node);
        }
    }

    /// Certificates have arrived: statements that waited for them are checked again.
    pub(super) fn learn_certificates(&mut self, now: Instant, certificates: &[Vec<u8>]) {
        let learnt = certificates.iter().filter(|certificate| self.shared.seal.learn(certificate)).count();
        if learnt == 0 {
            return;
        }
        for (waiting, from) in self.trust().take_parked(now) {
            let entry = match waiting {
                Waiting::Entry(entry) => entry,
                Waiting::Broadcast(broadcast, proof) => {
                    self.trust().handle_broadcast(now, broadcast, Some(proof), &from);
                    continue;
                }
            };
            // A member's own claim was believed before, but gossiped without its signature. Now that the signature is
            // verified, the claim is gossiped again.
            let node = Some(entry.update.claim.node.clone()).filter(|node| *node == from);
            self.learn_entry(now, entry, &from, Arrival::Single);
            let proven = |node: &NodeId| self.shared.view.get(node).is_some_and(|known| known.proof.is_some());
            if let Some(node) = node.filter(proven) {
                self.gossip().announce(node);
            }
        }
    }

    /// Handles a member's announcement that it is leaving.
    pub(crate) fn handle_leave(
        &mut self,
        now: Instant,
        from: &NodeId,
        incarnation: u64,
        back_within: Option<Duration>,
    ) {
        let known = self.shared.view.claim(from).cloned();
        // A process that lost its name to another one does not speak for that name.
        let life = self.shared.links.get(from).map(|peer| peer.life);
        if let Some(before) = known.filter(|known| Some(known.life) == life) {
            let incarnation = Incarnation::from_raw(incarnation).max(before.incarnation);
            let claim = match back_within {
                Some(span) => {
                    Claim { state: State::Away, incarnation, facts: before.facts.back_within(span), ..before }
                }
                None => Claim { state: State::Left, incarnation, ..before },
            };
            self.learn(now, Update::unproven(claim), from);
        }
        // A member that is leaving too will not hear this node's announcement, and does not need to.
        if let Some(leave) = &mut self.shared.leaving {
            leave.note_acked(from);
        }
        self.gossip().send(now, from, DatagramKind::LeaveAck, 0, None);
    }
}
