//! What this node knows of each member, in the form in which it tells others. Unshared conclusions are left out.

use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::exits::Exits;
use super::isolation::Isolation;
use super::suspicion::{SignOfLife, VoteRecord};
use super::tombstones::Tombstones;
use super::view::{MemberRecord, View};
use crate::seal::{Proof, same_statement};
use crate::wire::{Update, Vote};

/// How an update arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// In a datagram, a hello or a request.
    Single,
    /// In a list of members.
    List,
    /// In a long list. Its changes are not gossiped one by one; comparing views passes them on. Otherwise a thousand
    /// members that have just met would gossip about each other for a minute.
    Bulk,
    /// An unknown failed member, in a list for which this node has asked from a peer that it has just met. One report is
    /// enough then: waiting for a second would leave the member out of the placement for half a minute in a small cluster.
    /// It is not gossiped, and counts as unproven.
    FirstList,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Records<'a> {
    pub(crate) now: Instant,
    pub(crate) own: &'a Claim,
    pub(crate) own_proof: Option<&'a Proof>,
    pub(crate) view: &'a View,
    pub(crate) tombstones: &'a Tombstones,
    pub(crate) isolation: &'a Isolation,
    pub(crate) exits: &'a Exits,
    /// Whether members demand signatures.
    pub(crate) is_sealed: bool,
}

impl<'a> Records<'a> {
    /// This node's own claim.
    pub(crate) fn own_update(&self) -> Update {
        Update { claim: self.own.clone(), vote: None, proof: self.own_proof.cloned() }
    }

    /// The record of a member, unless it is an unshared conclusion.
    pub(crate) fn shared(&self, node: &NodeId) -> Option<&'a MemberRecord> {
        self.view.get(node).filter(|_| !self.isolation.is_unshared(node))
    }

    /// The claim in the record or the tombstone of a member.
    pub(crate) fn held(&self, node: &NodeId) -> Option<&'a Claim> {
        self.view.claim(node).or_else(|| self.tombstones.get(node))
    }

    /// What is known about a member, to correct a node that sent outdated news of it.
    pub(crate) fn last_known(&self, node: &NodeId) -> Option<Update> {
        if *node == self.own.node {
            return Some(self.own_update());
        }
        self.shared(node)
            .map(MemberRecord::to_update)
            .or_else(|| self.tombstones.get(node).cloned().map(Update::unproven))
    }

    /// A record as an update. A suspicion has one vote if there is any, preferably this node's own.
    pub(crate) fn update_of(&self, known: &MemberRecord) -> Update {
        if known.state() != State::Suspect {
            return known.to_update();
        }
        let any_vote = || {
            let suspicion = &known.contact()?.suspicion;
            let (first, _) =
                suspicion.votes.iter().find(|(_, it)| it.is_dated() && self.can_relay(it.proof.as_ref()))?;
            suspicion.vote_of(&self.own.node, self.now).or_else(|| suspicion.vote_of(first, self.now))
        };
        let (vote, proof) = any_vote().map_or((None, None), |(vote, proof)| (Some(vote), proof));
        Update { claim: known.claim().clone(), vote, proof }
    }

    /// What a member must hear in order to refute it: that it is suspected, or believed to be gone.
    pub(crate) fn accusation_of(&self, node: &NodeId) -> Option<Update> {
        self.shared(node).filter(|known| known.state() != State::Alive).map(|known| self.update_of(known))
    }

    /// A vote in wire form, if it is still known and its recipient would believe it. This node may send its own vote
    /// unsigned, over its own link.
    pub(crate) fn vote_of(&self, subject: &NodeId, accuser: &NodeId) -> Option<(Vote, Option<Proof>)> {
        let held =
            self.view.suspicion(subject).filter(|held| held.votes.get(accuser).is_some_and(VoteRecord::is_dated));
        let held = held.and_then(|suspicion| suspicion.vote_of(accuser, self.now));
        let vote = held.or_else(|| self.exits.vote_of(subject, accuser));
        vote.filter(|(vote, proof)| vote.accuser == self.own.node || self.can_relay(proof.as_ref()))
    }

    /// Whether others would believe a vote that this node passes on.
    pub(crate) const fn can_relay(&self, proof: Option<&Proof>) -> bool {
        proof.is_some() || !self.is_sealed
    }

    /// Whether a vote is known already, so that checking its signature would not help.
    pub(crate) fn holds_vote(&self, subject: &Claim, vote: &Vote) -> bool {
        let Vote { accuser, life, sign_ms, ended, .. } = vote;
        let Some(known) = self.view.get(&subject.node) else { return false };
        let same = (known.claim().life, known.claim().incarnation) == (subject.life, subject.incarnation);
        let held = known.contact().and_then(|contact| contact.suspicion.votes.get(accuser));
        let is_same = |held: &VoteRecord| held.sign == SignOfLife { life: *life, ms: *sign_ms } && held.ended == *ended;
        // The subject may have been declared failed on the strength of this vote meanwhile.
        let is_exit_vote = || {
            let exit_vote = self.exits.vote_of(&subject.node, accuser);
            exit_vote.is_some_and(|(held, _)| held.ended == *ended && (held.life, held.sign_ms) == (*life, *sign_ms))
        };
        same && held.map_or_else(is_exit_vote, is_same)
    }

    /// Whether a member's own claim is the one that is recorded.
    pub(crate) fn is_recorded(&self, incoming: &Claim) -> bool {
        let own_update = incoming.state.is_self_declared();
        own_update && self.view.claim(&incoming.node).is_some_and(|held| same_statement(held, incoming))
    }

    /// Reuses facts that are in memory already: except during an upgrade, all nodes of a cluster state the same facts.
    pub(crate) fn share_facts(&self, claim: Claim, known: Option<&Member>) -> Claim {
        let held = known.map(|known| &known.claim.facts).into_iter().chain([&self.own.facts]);
        let same = held.into_iter().find(|facts| **facts == claim.facts).cloned();
        Claim { facts: same.unwrap_or(claim.facts), ..claim }
    }

    /// Whether a claim can be true at this wall clock time.
    pub(crate) fn is_plausible(&self, claim: &Claim, unix_ms: u64) -> bool {
        // This node may not have heard what another life of the member announced.
        let announced = self.view.claim(&claim.node).filter(|known| known.life == claim.life);
        // With signatures, an accusation that goes beyond the member's own claim is not accepted anyway, and its sender
        // may know a later claim.
        let accused = announced.filter(|_| claim.state != State::Alive && !self.is_sealed);
        claim.incarnation.is_plausible(unix_ms)
            && accused.is_none_or(|own| claim.incarnation.is_plausible_accusation(own.incarnation))
    }

    /// Whether a member's own claim, if it is signed or came over its own link, replaces a record that came from others.
    pub(crate) fn overrides_unconfirmed(&self, claim: &Claim) -> bool {
        self.is_sealed && claim.state == State::Alive && self.has_newer_unconfirmed(claim)
    }

    /// Whether the record or tombstone of a member goes beyond its own claim `incoming`, and there is no proof that the
    /// member ever said so.
    pub(crate) fn has_newer_unconfirmed(&self, incoming: &Claim) -> bool {
        let held = self.view.get(&incoming.node).filter(|held| held.is_unconfirmed()).map(MemberRecord::claim);
        let held = held.or_else(|| self.tombstones.unconfirmed(&incoming.node));
        held.is_some_and(|held| held.life == incoming.life && held.incarnation > incoming.incarnation)
    }
}
