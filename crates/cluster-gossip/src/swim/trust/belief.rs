//! Which statements are believed, and from which members: a pure function.
//!
//! | statement | who may make it |
//! |---|---|
//! | an unknown node is alive | any member, but the node is hidden until there is proof of it: see `unproven` |
//! | a member is alive, or has another address, other metadata, another life or a higher incarnation | the member itself, over its own link or signed |
//! | a member has left | the member itself, likewise |
//! | an accusation | the accuser, signed, because this node may have to pass it on; only about what its subject has announced here |
//! | a member has failed, in the same life | any member, but it is believed only when the votes or a second member confirm it, or much later |
//! | an unknown node has failed | two members, one that says so for long enough, or one that this node has just met and asked for its list |

use cluster_sites::planted;
use cluster_types::{Claim, NodeId, State};

use crate::seal::{Checked, Seal, statement_of, statement_of_vote};
use crate::swim::known::links::Links;
use crate::swim::known::records::Records;
use crate::swim::known::unproven::UnprovenMembers;
use crate::swim::shared::assessment::Assessment;
use crate::wire::{Entry, Update};

/// How often a member may have refuted while one of its messages was on the way.
const OVERTAKEN_BY_MAX: u64 = 8;

/// What becomes of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Belief {
    /// It is merged.
    Accept,
    /// Its signer's certificate is unknown, and it waits for that.
    Park,
    /// Likewise, but it is from its subject, so it is merged meanwhile without its signature.
    AcceptAndPark,
    /// It is signed, and older than a record that its subject has never confirmed. It takes a second sender.
    Contests,
    /// It is from its subject, and a little older than such a record, which may be true and have come by a faster way.
    Overtaken,
    /// It says that an unknown node has failed. It takes a second sender, or a long time.
    UnknownFailed,
    /// It accuses an incarnation or a life that its subject has not announced here, and so could never refute.
    ExceedsOwnClaim,
    /// It has no signature, and is not from its author.
    Unproven,
    /// Its signature is wrong.
    Forged,
    /// Its sender is ignored for now.
    Muted,
    /// It is of no use.
    Ignore,
}

/// What this node knows about the sender and the subject of an entry.
#[derive(Debug)]
pub(crate) struct TrustContext<'a> {
    pub(crate) from: &'a NodeId,
    pub(crate) is_muted: bool,
    pub(crate) records: Records<'a>,
    /// About the subject.
    pub(crate) assessment: Option<Assessment<'a>>,
    pub(crate) links: &'a Links,
    pub(crate) unproven: &'a UnprovenMembers,
    pub(crate) seal: &'a dyn Seal,
}

impl TrustContext<'_> {
    /// Decides about an entry, and removes the parts of it that its sender cannot vouch for.
    pub(crate) fn believe(&self, entry: &mut Entry) -> Belief {
        let Entry { update, metadata, .. } = entry;
        let first_hand = self.links.is_from_subject(self.from, &update.claim);
        if self.is_muted && !first_hand {
            return Belief::Muted;
        }
        if !self.records.is_sealed {
            return self.of_verdict(&update.claim);
        }
        if update.claim.state.is_self_declared() {
            return self.of_own_claim(update, first_hand);
        }
        if self.exceeds_own_claim(&update.claim) {
            return Belief::ExceedsOwnClaim;
        }
        if let Some(held) = self.same_version(&update.claim) {
            // Only the member itself can say where and what it is. Metadata of another version does not fit that claim.
            metadata.take_if(|_| update.claim.meta_version != held.meta_version);
            update.claim = Claim { state: update.claim.state, ..held.clone() };
        }
        // A verdict has a vote if it rests on a kernel's report.
        if update.vote.is_some()
            && (update.claim.state == State::Suspect || self.records.view.is_live(&update.claim.node))
        {
            return self.of_vote(update);
        }
        (update.proof, update.vote) = (None, None);
        self.of_verdict(&update.claim)
    }

    /// The recorded claim of the same life and incarnation.
    fn same_version(&self, claim: &Claim) -> Option<&Claim> {
        let held = self.records.view.claim(&claim.node);
        held.filter(|held| (held.life, held.incarnation) == (claim.life, claim.incarnation))
    }

    fn exceeds_own_claim(&self, accusation: &Claim) -> bool {
        let held = self.records.held(&accusation.node);
        let held = held.filter(|held| held.state.is_live() || accusation.state == State::Suspect);
        let is_beyond = |held: &Claim| accusation.life != held.life || accusation.incarnation > held.incarnation;
        held.is_some_and(|held| accusation.supersedes(held) && is_beyond(held))
    }

    /// A claim that a node is said to have made about itself.
    fn of_own_claim(&self, update: &mut Update, first_hand: bool) -> Belief {
        let claim = &update.claim;
        if self.records.view.get(&claim.node).is_some_and(|known| known.proof.is_some() && known.to_update() == *update)
        {
            return Belief::Accept;
        }
        let is_near = |held: &Claim| held.incarnation.get().abs_diff(claim.incarnation.get()) <= OVERTAKEN_BY_MAX;
        if first_hand
            && self.records.overrides_unconfirmed(claim)
            && self.records.view.claim(&claim.node).is_some_and(is_near)
        {
            return Belief::Overtaken;
        }
        let held = self.records.held(&claim.node);
        let unheard_of = held.is_none() && claim.state == State::Alive;
        let is_news = held.is_none_or(|held| claim.supersedes(held)) || self.records.has_newer_unconfirmed(claim);
        let is_awaited = update.proof.is_some() && self.unproven.awaits_signature(&claim.node);
        if !first_hand && !is_awaited && (unheard_of || !is_news) {
            // Its signature was not checked, so it is not passed on as proven.
            update.proof = None;
            return Belief::Accept;
        }
        if claim.state.is_leave() && planted!(BelievesLeaves) {
            return Belief::Accept;
        }
        match update.proof.as_ref().map(|proof| self.seal.check(&claim.node, &statement_of(claim), proof)) {
            Some(Checked::Proven) if !first_hand && self.records.has_newer_unconfirmed(claim) => Belief::Contests,
            Some(Checked::Proven) => Belief::Accept,
            Some(Checked::Forged) => Belief::Forged,
            // The member has a new certificate, and this link is older than that.
            Some(Checked::Unknown) if first_hand => Belief::AcceptAndPark,
            Some(Checked::Unknown) => Belief::Park,
            // This node needs no signature. The others believe the claim once it has one.
            None if first_hand => Belief::Accept,
            None => Belief::Unproven,
        }
    }

    fn of_vote(&self, update: &mut Update) -> Belief {
        let Update { claim, vote: Some(vote), proof } = update else { return Belief::Ignore };
        if self.records.holds_vote(claim, vote) {
            return Belief::Accept;
        }
        // All observers cite the kernel at almost the same moment, and checking every signature would take longer than
        // the verdict.
        let is_settled =
            || self.same_version(claim).and(self.assessment.as_ref()).and_then(Assessment::ended_at).is_some();
        // If this node does not hold its own vote, the vote is outdated or was never cast.
        if (vote.ended && is_settled()) || vote.accuser == self.records.own.node {
            return Belief::Ignore;
        }
        let held = self.records.view.claim(&claim.node);
        if claim.state == State::Suspect && held.is_some_and(|held| held.supersedes(claim)) {
            // The vote is not worth checking, but its sender may need a correction.
            (update.vote, update.proof) = (None, None);
            return Belief::Accept;
        }
        if planted!(BelievesVotes) {
            return Belief::Accept;
        }
        match proof.as_ref().map(|proof| self.seal.check(&vote.accuser, &statement_of_vote(claim, vote), proof)) {
            Some(Checked::Proven) => Belief::Accept,
            Some(Checked::Forged) => Belief::Forged,
            Some(Checked::Unknown) => Belief::Park,
            // From the accuser itself, the vote counts here but is not passed on.
            None if *self.from == vote.accuser && self.links.life_of(self.from) == Some(vote.life) => Belief::Accept,
            None => Belief::Unproven,
        }
    }

    /// A claim without a signature. If it is a verdict on a known member, merging weighs it against the votes.
    fn of_verdict(&self, claim: &Claim) -> Belief {
        if claim.state != State::Failed {
            return Belief::Accept;
        }
        // Every node waits by itself for the time that a member has announced.
        if self.records.view.claim(&claim.node).is_some_and(|held| held.state == State::Away) {
            return Belief::Ignore;
        }
        if self.records.held(&claim.node).is_some() { Belief::Accept } else { Belief::UnknownFailed }
    }
}
