//! Which statements are believed, and from which members.
//!
//! | statement | who may make it |
//! |---|---|
//! | an unknown node is alive | any member, but the node is hidden until there is proof of it: see `strangers` |
//! | a member is alive, or has another address, other metadata, another life or a higher incarnation | the member itself, over its own link or signed |
//! | a member has left | the member itself, likewise |
//! | an accusation | the accuser, signed, because this node may have to pass it on; only about what its subject has announced here |
//! | a member has failed, in the same life | any member, but it is believed only when the votes or a second member confirm it, or much later |
//! | an unknown node has failed | two members, or one that says so for long enough |
//!
//! A statement that was signed with an unknown certificate waits until its sender has provided the certificate.
//! Impossible statements and wrong signatures are held against the sender. If it continues, it is ignored for a while,
//! but its own probes and answers, and what it says about itself, still count.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use super::certificates::{ASKED_AGAIN, Parked, Waiting};
use super::view::MemberRecord;
use super::{Output, Swim};
use crate::planted::Bug;
use crate::seal::{Checked, Proof, statement_of, statement_of_vote};
use crate::sites;
use crate::wire::{Entry, Request, Update};

/// How many reports of failed unknown nodes are kept until a second member confirms them.
const HEARSAY_MAX: usize = 1_024;

/// How many impossible statements a member may make within a minute before it is ignored.
const VIOLATIONS_TOLERATED: u32 = 8;

/// The period in which they are counted.
const VIOLATIONS_WITHIN: Duration = Duration::from_secs(60);

/// The impossible statements of one peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Violations {
    /// How many since its link came up.
    pub(super) total: u64,
    lately: u32,
    counted_since: Instant,
}

/// Statements that are not believed yet, and members that are no longer believed.
#[derive(Debug, Default)]
pub(super) struct Trust {
    pub(super) parked: Parked,
    /// (peer, member): when the peer was asked for the member's own claim. With this node as the member: when the
    /// peer last made it dial a disputed process.
    asked_claims: BTreeMap<(NodeId, NodeId), Instant>,
    /// Unknown nodes that have failed according to one member, and since when it says so.
    hearsay: BTreeMap<NodeId, (NodeId, Instant)>,
    /// Members whose unconfirmed record one sender has contested: that sender, and when.
    contested: BTreeMap<NodeId, (NodeId, Instant)>,
    pub(super) violations: BTreeMap<NodeId, Violations>,
    muted: BTreeMap<NodeId, Instant>,
}

impl Trust {
    /// Whether `peer` has not been asked for the claim of `member` lately. If so, it counts as asked now.
    fn may_ask(&mut self, now: Instant, peer: &NodeId, member: &NodeId) -> bool {
        self.asked_claims.retain(|_, asked| now.since(*asked) < ASKED_AGAIN);
        let key = (peer.clone(), member.clone());
        !self.asked_claims.contains_key(&key) && self.asked_claims.insert(key, now).is_none()
    }
}

impl Swim {
    /// The part of an entry that can be believed now, given its sender.
    pub(super) fn vet(&mut self, now: Instant, mut entry: Entry, from: &NodeId) -> Option<Entry> {
        let first_hand = self.is_from_subject(from, &entry.update.claim);
        if !first_hand && self.is_muted(now, from) {
            self.stats.muted += 1;
            return None;
        }
        if !self.seal.is_demanded() {
            return self.vet_end(now, entry, from);
        }
        if self.exceeds_own_claim(now, &entry.update.claim, from) {
            return None;
        }
        let incoming = &entry.update.claim;
        let accuses = matches!(incoming.state, State::Suspect | State::Failed);
        let same_version = |held: &&Claim| (held.life, held.incarnation) == (incoming.life, incoming.incarnation);
        if let Some(held) = self.view.claim(&incoming.node).filter(same_version).filter(|_| accuses) {
            // Only the member itself can say where and what it is. Metadata of another version does not fit that claim.
            entry.metadata = entry.metadata.filter(|_| incoming.meta_version == held.meta_version);
            entry.update.claim = Claim { state: incoming.state, ..held.clone() };
        }
        match entry.update.claim.state {
            State::Alive | State::Away | State::Left => self.vet_claim(now, entry, from, first_hand),
            State::Suspect if entry.update.vote.is_none() => {
                entry.update.proof = None;
                Some(entry)
            }
            State::Suspect => self.vet_vote(now, entry, from),
            // With the vote of a member that learnt of it from the kernel there.
            State::Failed if entry.update.vote.is_some() && self.view.is_live(&entry.update.claim.node) => {
                self.vet_vote(now, entry, from)
            }
            State::Failed => {
                (entry.update.proof, entry.update.vote) = (None, None);
                self.vet_end(now, entry, from)
            }
        }
    }

    /// Whether an accusation names an incarnation or a life that its subject has not announced here. Only the subject
    /// raises its incarnation, and it could never refute an accusation that it does not take to be about itself. This
    /// node asks for the subject's own claim; the accusation will be repeated.
    fn exceeds_own_claim(&mut self, now: Instant, claim: &Claim, from: &NodeId) -> bool {
        let accuses = matches!(claim.state, State::Suspect | State::Failed);
        let held = self.view.claim(&claim.node).or_else(|| self.tombstones.get(&claim.node));
        let held = held.filter(|held| held.state.is_live() || claim.state == State::Suspect);
        let is_beyond = |held: &Claim| claim.life != held.life || claim.incarnation > held.incarnation;
        let beyond = accuses && held.is_some_and(|held| claim.supersedes(held) && is_beyond(held));
        if beyond {
            reachable!(sites::BEYOND_ITS_WORD);
            let other_life = held.is_some_and(|held| held.state == State::Alive && held.life != claim.life);
            self.send_proven_claim(&claim.node, from);
            if self.links.contains_key(from) && self.trust.may_ask(now, from, &claim.node) {
                if other_life && claim.state == State::Failed {
                    // Even without a signature, this makes the sender ask the member itself.
                    self.corrections.due.insert((from.clone(), claim.node.clone()));
                }
                self.request(from, &Request::Metadata(vec![claim.node.clone()]));
            }
        }
        beyond
    }

    /// A peer says that a process is alive, but here another process of that member has failed since. Verdicts are not
    /// signed, so that one may be invented, and the peers do not pass such a verdict on. Only the member itself can
    /// settle this: once it is linked, it hears the verdict and refutes it. The address is not proven either, so each
    /// peer can cause only one such dial a second.
    pub(super) fn check_disputed_life(&mut self, now: Instant, incoming: &Claim, from: &NodeId) {
        let is_disputed = |held: &Claim| held.state == State::Failed && held.life != incoming.life;
        if incoming.state == State::Alive
            && self.view.claim(&incoming.node).is_some_and(is_disputed)
            && self.leaving.is_none()
            && self.trust.may_ask(now, from, &self.own.node)
        {
            self.emit(Output::Dial { node: incoming.node.clone(), addr: incoming.addr });
        }
    }

    /// Whether a member's own claim, signed or over its own link, replaces a record that came from others and that the
    /// member has never confirmed.
    pub(super) fn outweighs_hearsay(&self, claim: &Claim, is_proven: bool, from: &NodeId) -> bool {
        let demanded = self.seal.is_demanded() && claim.state == State::Alive;
        demanded && self.is_hearsay(claim) && (is_proven || self.is_from_subject(from, claim))
    }

    /// Whether the record or tombstone of a member goes beyond its own claim `incoming`, and there is no proof that the
    /// member ever said so.
    fn is_hearsay(&self, incoming: &Claim) -> bool {
        let held = self.view.get(&incoming.node).filter(|held| held.is_unconfirmed()).map(MemberRecord::claim);
        let held = held.or_else(|| self.tombstones.unconfirmed(&incoming.node));
        held.is_some_and(|held| held.life == incoming.life && held.incarnation > incoming.incarnation)
    }

    /// `from` shows a signed claim that is older than the unconfirmed record of `node`. Either the record was made up,
    /// or `from` is behind: a signature does not show that its claim is the latest. Returns whether another sender did
    /// the same half of P ago or earlier: by then, old gossip has died down.
    fn is_contested_twice(&mut self, now: Instant, node: &NodeId, from: &NodeId) -> bool {
        self.sync_soon(now);
        let (first, since) = self.trust.contested.entry(node.clone()).or_insert_with(|| (from.clone(), now));
        first != from && now.since(*since) >= self.config.budget.total() / 2
    }

    /// Corrects a peer that says more about a member than the member itself has said, if the member's own claim is
    /// proven here.
    fn send_proven_claim(&mut self, node: &NodeId, to: &NodeId) {
        if self.view.get(node).is_some_and(|known| known.proof.is_some() && known.state() == State::Alive) {
            self.corrections.due.insert((to.clone(), node.clone()));
        }
    }

    /// Whether a peer speaks about itself, over its own link.
    pub(super) fn is_from_subject(&self, from: &NodeId, claim: &Claim) -> bool {
        *from == claim.node && self.links.get(from).is_some_and(|peer| peer.life == claim.life)
    }

    /// Checks a claim that a node is said to have made about itself.
    fn vet_claim(&mut self, now: Instant, mut entry: Entry, from: &NodeId, first_hand: bool) -> Option<Entry> {
        let claim = &entry.update.claim;
        let held = self.view.claim(&claim.node).or_else(|| self.tombstones.get(&claim.node));
        let unheard_of = held.is_none() && claim.state == State::Alive;
        let known = self.view.get(&claim.node);
        if known.is_some_and(|known| known.proof.is_some() && known.word() == entry.update) {
            return Some(entry);
        }
        let is_news = held.is_none_or(|held| claim.supersedes(held)) || self.is_hearsay(claim);
        let is_awaited = entry.update.proof.is_some() && self.strangers.awaits_signature(&claim.node);
        if !first_hand && !is_awaited && (unheard_of || !is_news) {
            // It is believed without proof, or it is not news. Its signature was not checked, so it is not passed on as
            // proven.
            entry.update.proof = None;
            return Some(entry);
        }
        if claim.state.is_leave() && self.config.has(Bug::BelievesLeaves) {
            return Some(entry);
        }
        let statement = statement_of(&entry.update.claim);
        match self.look_at(&entry.update.claim.node, &statement, entry.update.proof.as_ref()) {
            Lookup::At(Checked::Proven) if !first_hand && self.is_hearsay(&entry.update.claim) => {
                self.is_contested_twice(now, &entry.update.claim.node, from).then_some(entry)
            }
            Lookup::At(Checked::Proven) => Some(entry),
            // This node needs no signature. The others believe the claim once it has one.
            Lookup::Missing if first_hand => Some(entry),
            Lookup::At(Checked::Unknown) if first_hand => {
                // The member has a new certificate, and this link is older than that.
                let _ = self.park(now, Waiting::Entry(entry.clone()), from);
                entry.update.proof = None;
                Some(entry)
            }
            Lookup::At(Checked::Forged) => self.refuse_forged(now, from),
            Lookup::At(Checked::Unknown) => self.park(now, Waiting::Entry(entry), from),
            Lookup::Missing => {
                reachable!(sites::UNPROVEN);
                self.stats.unproven += 1;
                self.send_proven_claim(&entry.update.claim.node, from);
                None
            }
        }
    }

    fn vet_vote(&mut self, now: Instant, entry: Entry, from: &NodeId) -> Option<Entry> {
        let Update { claim, vote, proof } = &entry.update;
        let vote = vote.as_ref()?;
        if self.holds_vote(claim, vote) {
            return Some(entry);
        }
        if vote.ended && self.knows_end_of(now, claim) {
            // All observers say so at almost the same moment, and checking every signature would take longer than the
            // verdict.
            return None;
        }
        if vote.accuser == self.own.node {
            // If this node does not hold its own vote, the vote is outdated or was never cast.
            return None;
        }
        if claim.state == State::Suspect && self.view.claim(&claim.node).is_some_and(|held| held.supersedes(claim)) {
            // The suspicion is settled, so the vote is not worth checking. Its sender may still need a correction.
            return Some(Entry { update: Update::unproven(entry.update.claim), ..entry });
        }
        if self.config.has(Bug::BelievesVotes) {
            return Some(entry);
        }
        let statement = statement_of_vote(claim, vote);
        match self.look_at(&vote.accuser, &statement, proof.as_ref()) {
            Lookup::At(Checked::Proven) => Some(entry),
            Lookup::At(Checked::Forged) => self.refuse_forged(now, from),
            Lookup::At(Checked::Unknown) => self.park(now, Waiting::Entry(entry), from),
            // From the accuser itself, the vote counts here but is not passed on.
            Lookup::Missing
                if self.links.get(from).is_some_and(|peer| (&peer.node, peer.life) == (&vote.accuser, vote.life)) =>
            {
                Some(entry)
            }
            Lookup::Missing => {
                self.stats.unproven += 1;
                None
            }
        }
    }

    /// Whether others would believe a vote that this node passes on.
    pub(super) fn can_relay(&self, proof: Option<&Proof>) -> bool {
        proof.is_some() || !self.seal.is_demanded()
    }

    /// Checks a claim that a member has failed. Only its votes can prove that, not the claim.
    fn vet_end(&mut self, now: Instant, entry: Entry, from: &NodeId) -> Option<Entry> {
        let claim = &entry.update.claim;
        if claim.state != State::Failed {
            return Some(entry);
        }
        if self.view.claim(&claim.node).is_some_and(|held| held.state == State::Away) {
            // Every node waits for the announced time by itself.
            return None;
        }
        if self.view.claim(&claim.node).is_some() || self.tombstones.get(&claim.node).is_some() {
            return Some(entry);
        }
        let timeout = self.hearsay_timeout();
        let crowded = self.trust.hearsay.len() >= HEARSAY_MAX;
        match self.trust.hearsay.get(&claim.node) {
            Some((teller, since)) if teller != from || now.since(*since) >= timeout => {
                self.trust.hearsay.remove(&claim.node);
                Some(entry)
            }
            Some(_) => None,
            None => {
                sometimes!(sites::HEARSAY, !crowded);
                if !crowded {
                    self.trust.hearsay.insert(claim.node.clone(), (from.clone(), now));
                    self.sync_soon(now);
                }
                None
            }
        }
    }

    fn look_at(&self, signer: &NodeId, statement: &[u8], proof: Option<&Proof>) -> Lookup {
        proof.map_or(Lookup::Missing, |proof| Lookup::At(self.seal.check(signer, statement, proof)))
    }

    pub(super) fn refuse_forged(&mut self, now: Instant, from: &NodeId) -> Option<Entry> {
        reachable!(sites::FORGED);
        self.stats.forged += 1;
        self.blame(now, from);
        None
    }

    /// Holds an invalid or impossible statement against a linked peer.
    pub(super) fn blame(&mut self, now: Instant, peer: &NodeId) {
        if !self.links.contains_key(peer) {
            return;
        }
        let violations = self.trust.violations.entry(peer.clone()).or_default();
        violations.total += 1;
        if now.since(violations.counted_since) >= VIOLATIONS_WITHIN {
            (violations.lately, violations.counted_since) = (0, now);
        }
        violations.lately += 1;
        if violations.lately > VIOLATIONS_TOLERATED {
            reachable!(sites::MUTED);
            self.trust.muted.insert(peer.clone(), now + self.config.mute);
        }
    }

    /// Until when a member is ignored because it kept making impossible statements. `None` if it is not ignored.
    #[must_use]
    pub fn muted_until(&self, peer: &NodeId) -> Option<Instant> {
        self.trust.muted.get(peer).copied()
    }

    /// The members that are ignored.
    pub fn muted(&self) -> impl Iterator<Item = &NodeId> {
        self.trust.muted.keys()
    }

    pub(super) fn is_muted(&self, now: Instant, peer: &NodeId) -> bool {
        self.trust.muted.get(peer).is_some_and(|until| now < *until)
    }

    /// How long one member's word that an unknown node has failed waits for a second one.
    fn hearsay_timeout(&self) -> Duration {
        self.config.budget.total() * 6
    }

    /// Listens again to members that were ignored for long enough. Forgets reports of failures that were not repeated,
    /// or whose subject is known by now.
    pub(super) fn expire_mutes(&mut self, now: Instant) {
        self.trust.muted.retain(|_, until| now < *until);
        let (kept, view) = (self.hearsay_timeout() * 2, &self.view);
        self.trust.contested.retain(|_, (_, since)| now.since(*since) < kept);
        self.trust.hearsay.retain(|node, (_, since)| now.since(*since) < kept && view.get(node).is_none());
    }

    /// How often a linked peer has sent something invalid or impossible since its link came up.
    #[must_use]
    pub fn violations(&self, peer: &NodeId) -> u64 {
        self.trust.violations.get(peer).map_or(0, |violations| violations.total)
    }
}

/// The result of looking for a proof.
enum Lookup {
    Missing,
    At(Checked),
}
