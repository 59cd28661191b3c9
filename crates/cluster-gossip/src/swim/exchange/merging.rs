//! Merging incoming updates into the view.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Claim, Instant, Member, NodeId, State};

use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::records::Arrival;
use crate::swim::known::unproven::is_same_process;
use crate::swim::members::reaping::retention;
use crate::swim::trust::parked::Waiting;
use crate::swim::verdict::reported::{Reporter, is_reported_verdict};
use crate::swim::{PeerInfo, Swim};
use crate::wire::{Entry, Update};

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

impl Swim {
    /// Merges one update from `from`.
    pub(crate) fn learn(&mut self, now: Instant, update: Update, from: &NodeId) {
        self.learn_entry(now, Entry { update, metadata: None, gone_for: Duration::ZERO }, from, Arrival::Single);
    }

    pub(crate) fn learn_entry(&mut self, now: Instant, entry: Entry, from: &NodeId, arrival: Arrival) {
        if entry.update.claim.node == self.own.node {
            self.note_accused(now, &entry.update, from);
            return self.handle_own_claim(now, &entry.update.claim, from);
        }
        if !self.records(now).is_plausible(&entry.update.claim, self.wall_clock.latest_unix_ms(now)) {
            reachable!(sites::IMPLAUSIBLE);
            self.stats.implausible += 1;
            return self.note_violation(now, from);
        }
        if let Some(entry) = self.vet(now, entry, from, arrival) {
            self.merge_entry(now, entry, from, arrival);
        }
    }

    /// Merges an entry that is believed.
    fn merge_entry(&mut self, now: Instant, entry: Entry, from: &NodeId, arrival: Arrival) {
        let Entry { update: Update { claim, vote, proof }, metadata, gone_for } = entry;
        let first_hand = self.links.is_from_subject(from, &claim);
        let is_proven = first_hand || proof.is_some();
        self.reconcile_unshared(now, &claim, arrival);
        let known = self.view.get(&claim.node).map(|known| Arc::clone(&known.member));
        let claim = self.records(now).share_facts(claim, known.as_deref());
        let claim = if known.is_none() && self.config.has(Bug::WrongAddress) { with_wrong_port(claim) } else { claim };
        // A member that still takes part here must first be declared gone.
        let takes_part = known.as_deref().is_some_and(|known| known.state().keeps_its_place());
        if gone_for >= retention(&self.config, claim.state) && !takes_part {
            return self.forget_with_others(now, &claim);
        }
        if known.is_none() && is_proven && self.records(now).overrides_unconfirmed(&claim) {
            self.tombstones.remove(&claim.node);
        }
        if known.is_none() && !self.may_enter(now, &claim, from) {
            return;
        }
        let reporter = Reporter::new(from, arrival, self.config.budget.total());
        let is_reported = known.as_deref().is_some_and(|known| is_reported_verdict(&claim, known));
        if is_reported {
            reachable!(sites::VERDICT_DOUBTED);
        }
        let claim = if is_reported { Claim { state: State::Suspect, ..claim } } else { claim };
        let (node, incoming) = (claim.node.clone(), claim.clone());
        let wins = known.as_ref().is_none_or(|known| claim.supersedes(&known.claim));
        let withdraws = !wins && is_proven && self.records(now).overrides_unconfirmed(&claim);
        let wins = wins || withdraws;
        let wins =
            wins || (self.config.has(Bug::AcceptEqualIncarnation) && is_equally_recent(&claim, known.as_deref()));
        sometimes!(sites::OLD_NEWS, !wins);
        if wins {
            self.isolation.clear_unshared(&node);
            let is_self_declared = claim.state.is_self_declared();
            let is_join = known.is_none() && claim.state == State::Alive;
            match arrival {
                _ if is_join && !self.surge.note_join(now, &claim, self.view.live()) => self.adopt_in_surge(now, claim),
                Arrival::Single | Arrival::List => self.adopt(now, claim, known.as_deref()),
                Arrival::Bulk | Arrival::FirstList => self.adopt_quietly(now, claim, known.as_deref()),
            }
            if let Some(known) = self.view.get_mut(&node).filter(|_| is_self_declared) {
                (known.proof, known.first_hand) = (proof.clone(), first_hand);
            }
            self.view.forget_by(&node, now + self.config.reap_after - gone_for);
        } else if self.records(now).is_recorded(&incoming) {
            self.view.confirm(&node, proof.clone(), first_hand);
        } else if known.as_ref().is_some_and(|known| is_old_news(&incoming, &known.claim)) {
            self.corrections.schedule(from, &node);
            self.check_disputed_life(now, &incoming, from);
        }
        let is_new = known.as_deref().is_none_or(|known| wins && is_unheard_of_failure(&incoming, &known.claim));
        let shown = self.look_for_proof(now, &node, is_new);
        if is_reported {
            self.handle_reported_verdict(now, &incoming, reporter);
            // A leaving node does not wait for members that may be dead.
            self.leaving.iter_mut().for_each(|leave| leave.stop_waiting_for(&node));
        }
        let can_relay_vote = vote.is_some() && self.records(now).can_relay(proof.as_ref());
        if wins && incoming.state == State::Suspect && !can_relay_vote {
            // There is no vote, or none that can be passed on. Gossip the suspicion itself, so that the member's
            // observers probe it and the member hears of it.
            self.queue.push(Rank::Membership, News::Claim(node.clone()));
            self.pace.raise_urgency(Urgency::Fanout);
        }
        let Some(current) = self.view.claim(&node) else { return };
        let (life, incarnation, version, state) =
            (current.life, current.incarnation, current.meta_version, current.state);
        let of_this_incarnation = (incoming.life, incoming.incarnation) == (life, incarnation);
        if incoming.state == State::Suspect && state == State::Suspect && of_this_incarnation {
            if let Some(vote) = vote {
                if known.is_none() && !self.config.has(Bug::NewcomerPutsOff) {
                    self.view.date_new_suspect(&node, now - vote.age - vote.silence);
                }
                self.handle_vote(now, &node, (vote, proof), from);
            }
            self.confirm_suspicion(now, &node);
            if wins {
                self.probe_accused(now, &node);
            }
        }
        // Metadata belongs to the version with which it was sent, and to no other.
        let of_this_version = (incoming.life, incoming.meta_version) == (life, version);
        let held = metadata.is_some_and(|metadata| of_this_version && self.store_metadata(now, &node, metadata));
        if wins && self.view.lacking().contains(&node) {
            self.metadata_fetches.note_announced(now, &node, from, known.is_none());
        }
        if state != State::Alive && is_new && self.unproven.has(&node) {
            self.down_members.ask_soon(now);
        }
        if wins || held || shown {
            self.publish_with(now, &node, None, withdraws);
        }
    }

    /// Finds out whether a member is unproven. Returns whether to publish it again.
    fn look_for_proof(&mut self, now: Instant, node: &NodeId, is_new: bool) -> bool {
        let lacks_proof = self.unproven.has(node) || (is_new && self.demands_proofs());
        if !lacks_proof {
            return false;
        }
        self.view.get(node).is_some_and(|known| self.unproven.handle_record(now, known, self.links.get(node), is_new))
    }

    /// Whether an unknown node is added. It is not if it was reaped and this is outdated news of it, nor if the view is
    /// full. Dead members make room for live ones.
    fn may_enter(&mut self, now: Instant, claim: &Claim, from: &NodeId) -> bool {
        if self.tombstones.get(&claim.node).is_some_and(|last| !claim.state.is_live() || !claim.supersedes(last)) {
            reachable!(sites::TOMBSTONE_REJECTS);
            if claim.state == State::Alive {
                self.corrections.schedule(from, &claim.node);
            }
            return false;
        }
        if self.view.len() >= MEMBERS_MAX {
            let Some(oldest) = claim.state.is_live().then(|| self.view.first_to_forget()).flatten() else {
                self.stats.over_limit += 1;
                return false;
            };
            self.reap_member(now, oldest);
        }
        self.tombstones.remove(&claim.node);
        true
    }

    /// A link to a known member came up. What its hello says counts as the member's own claim.
    pub(crate) fn merge_hello(&mut self, now: Instant, peer: &PeerInfo) {
        let Some(known) = self.view.claim(&peer.node).or_else(|| self.tombstones.get(&peer.node)) else {
            return;
        };
        let (state, life) = (known.state, known.life);
        self.learn(now, Update { claim: peer.claim(), vote: None, proof: peer.proof.clone() }, &peer.node);
        if life != peer.life || !state.is_live() {
            // It may know nothing of this node, or believe what one part of the cluster believed while it was away.
            self.sync_with(now, &peer.node);
        }
    }

    /// Certificates have arrived: statements that waited for them are checked again.
    pub(crate) fn learn_certificates(&mut self, now: Instant, certificates: &[Vec<u8>]) {
        let learnt = certificates.iter().filter(|certificate| self.seal.learn(certificate)).count();
        if learnt == 0 {
            return;
        }
        for (waiting, from) in self.parked.take(now) {
            let entry = match waiting {
                Waiting::Entry(entry) => entry,
                Waiting::Broadcast(broadcast, proof) => {
                    self.handle_broadcast(now, broadcast, Some(proof), &from);
                    continue;
                }
            };
            // A member's own claim was believed before, but gossiped without its signature. Now that the signature is
            // verified, the claim is gossiped again.
            let node = Some(entry.update.claim.node.clone()).filter(|node| *node == from);
            self.learn_entry(now, entry, &from, Arrival::Single);
            let proven = |node: &NodeId| self.view.get(node).is_some_and(|known| known.proof.is_some());
            if let Some(node) = node.filter(proven) {
                self.queue.push(Rank::Membership, News::Claim(node));
                self.pace.raise_urgency(Urgency::Fanout);
            }
        }
    }
}
