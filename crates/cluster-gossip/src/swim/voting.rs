//! Suspicions: which members accuse which, and since when. Every member whose probes stayed unanswered has a vote,
//! which is gossiped to all members.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use super::Swim;
use super::dissemination::Urgency;
use super::suspicion::{Heard, Helpers, Sign, Suspicion, VoteRecord};
use super::view::MemberRecord;
use crate::broadcast::{News, Rank};
use crate::seal::{Proof, statement_of_vote};
use crate::sites;
use crate::wire::{Update, Vote};

impl Swim {
    /// Accuses `target`, which has not answered this node's probes since `unanswered_since`.
    pub(super) fn accuse(&mut self, now: Instant, target: &NodeId, unanswered_since: Instant, helpers: Helpers) {
        self.accuse_because(now, target, unanswered_since, helpers, false);
    }

    /// As [`accuse`](Self::accuse). `ended` if there is more than silence: the kernel there says that the process has
    /// ended.
    pub(super) fn accuse_because(
        &mut self,
        now: Instant,
        target: &NodeId,
        unanswered_since: Instant,
        helpers: Helpers,
        ended: bool,
    ) {
        let Some(known) = self.view.get(target) else {
            return;
        };
        let before = Arc::clone(&known.member);
        let silent_since = known.last_sign();
        sometimes!(sites::HEARD_MEANWHILE, before.state().is_live() && silent_since > unanswered_since);
        if !before.state().is_live() || silent_since > unanswered_since {
            return;
        }
        let former = known.contact().and_then(|contact| contact.suspicion.votes.get(&self.own.node));
        let is_first = former.is_none();
        let first = former.map_or(unanswered_since, |record| record.unanswered_since().min(unanswered_since));
        let sign = Sign::own(self.own.life, silent_since);
        let record = VoteRecord { helpers, ended, ..VoteRecord::own(now, sign, silent_since, first) };
        // If no member at all was heard since, this node may be deaf. It is not if a kernel has answered it.
        let quiet = !ended && self.solitude.last_heard() <= unanswered_since;
        // What it has concluded alone takes more than a missing link to be shared.
        let shares = self.solitude.is_unshared(target) && (ended || (!quiet && self.links.contains_key(target)));
        if before.state() == State::Alive {
            if quiet {
                self.solitude.keep(target);
            }
            let claim = Claim { state: State::Suspect, ..before.claim.clone() };
            self.adopt(now, claim, Some(&before));
        }
        let own = self.own.node.clone();
        self.enter(now, target, own, record);
        self.sign_accusation(target);
        if before.state() == State::Alive {
            self.publish(now, target);
        }
        if shares {
            self.share(now, target);
        }
        if is_first && !ended {
            // Does the process hang, or is the machine lost? The kernel may answer every observer that the process did
            // not answer.
            self.check_exit(now, target, Duration::ZERO);
        }
        if shares || (before.state() == State::Alive && !quiet) {
            // The suspect is told first, because only it can refute the accusation.
            self.gossip_to(now, target);
        }
    }

    /// Handles an accusation of `subject`, which is suspected already, as reported by `teller`.
    pub(super) fn handle_vote(
        &mut self,
        now: Instant,
        subject: &NodeId,
        (vote, proof): (Vote, Option<Proof>),
        teller: &NodeId,
    ) {
        if vote.accuser == self.own.node {
            return;
        }
        let record = VoteRecord::sent_by(teller, now, &vote, proof);
        self.enter(now, subject, vote.accuser.clone(), record);
        self.relay_vote(now, subject, &vote, teller);
    }

    /// Signs this node's own accusation, if it is not signed yet.
    pub(super) fn sign_accusation(&mut self, subject: &NodeId) {
        let Some(known) = self.view.get(subject) else { return };
        let own = &self.own.node;
        let vote = known.contact().and_then(|contact| contact.suspicion.vote_of(own, Instant::ORIGIN));
        let Some((vote, None)) = vote else { return };
        let proof = self.seal.sign(&statement_of_vote(known.claim(), &vote));
        if let Some(record) =
            self.view.get_mut(subject).and_then(|known| known.ensure_contact().suspicion.votes.get_mut(own))
        {
            record.proof = proof;
        }
    }

    /// Whether a vote is known already, so that checking its signature would not help.
    pub(super) fn holds_vote(&self, subject: &Claim, vote: &Vote) -> bool {
        let Vote { accuser, life, sign_ms, ended, .. } = vote;
        let Some(known) = self.view.get(&subject.node) else { return false };
        let same = (known.claim().life, known.claim().incarnation) == (subject.life, subject.incarnation);
        let held = known.contact().and_then(|contact| contact.suspicion.votes.get(accuser));
        let is_same = |held: &VoteRecord| held.sign == Sign { life: *life, ms: *sign_ms } && held.ended == *ended;
        // The subject may have been declared failed on the strength of this vote meanwhile.
        let is_witness = || {
            self.deaths
                .witness(&subject.node, accuser)
                .is_some_and(|(held, _)| held.ended == *ended && (held.life, held.sign_ms) == (*life, *sign_ms))
        };
        same && held.map_or_else(is_witness, is_same)
    }

    /// Joins another node's suspicion, if a probe by this node on behalf of others has been unanswered since the last
    /// sign of life.
    pub(super) fn second(&mut self, now: Instant, subject: &NodeId) {
        let missed = self.view.get(subject).and_then(|known| known.contact()).and_then(|contact| contact.missed_since);
        if let Some(missed_since) = missed {
            reachable!(sites::SECONDED);
            self.accuse(now, subject, missed_since, Helpers::default());
        }
    }

    /// A probe on behalf of another node was not answered.
    pub(super) fn note_missed(&mut self, now: Instant, target: &NodeId, since: Instant) {
        if !self.plan.observers_of(target).contains(&self.own.node) {
            return;
        }
        let Some(known) = self.view.get_mut(target).filter(|known| known.last_sign() <= since) else { return };
        known.ensure_contact().missed_since.get_or_insert(since);
        if known.state() == State::Suspect {
            self.second(now, target);
        }
    }

    fn enter(&mut self, now: Instant, subject: &NodeId, accuser: NodeId, record: VoteRecord) {
        let ended = record.ended;
        let Some(known) = self.view.get_mut(subject) else {
            return;
        };
        let votes_max = self.config.observers * 2;
        let suspicion = &mut known.ensure_contact().suspicion;
        let room = suspicion.votes.len() < votes_max || accuser == self.own.node;
        if !room && !suspicion.accuses(&accuser) {
            self.stats.votes_over_limit += 1;
            return;
        }
        let is_first = suspicion.votes.is_empty();
        let heard = suspicion.enter(now, accuser.clone(), record);
        if heard == Heard::New && !is_first && !ended && accuser != self.own.node {
            // Until `relay_vote` finds that the others need it.
            suspicion.withheld.insert(accuser.clone());
        }
        sometimes!(sites::LATE_VOTE, heard == Heard::Known && accuser != self.own.node);
        if heard == Heard::Renewed {
            reachable!(sites::ACCUSER_HEARD_AGAIN);
        }
        if heard != Heard::Known {
            self.judge_soon(now);
            if ended {
                self.timers.next_judgement = self.timers.next_judgement.min(now);
                self.gossip_exit(now, subject, &accuser);
            } else if self.solitude.is_unshared(subject) {
                // This node may be deaf, so it keeps its vote to itself.
            } else if is_first || heard == Heard::Renewed {
                self.gossip_vote(subject, &accuser);
            } else if accuser == self.own.node {
                self.gossip_vote_as(Rank::Confirmation, subject, &accuser);
            }
        }
    }

    /// Whether a node's accusation of another is known here.
    pub(super) fn any_vote_of(&self, subject: &NodeId, accuser: &NodeId) -> bool {
        self.view.get(subject).and_then(MemberRecord::contact).is_some_and(|contact| contact.suspicion.accuses(accuser))
    }

    /// Gossips a vote, both at once and with the ticks.
    pub(super) fn gossip_vote(&mut self, subject: &NodeId, accuser: &NodeId) {
        self.gossip_vote_as(Rank::Membership, subject, accuser);
    }

    /// As [`gossip_vote`](Self::gossip_vote), with another priority.
    pub(super) fn gossip_vote_as(&mut self, rank: Rank, subject: &NodeId, accuser: &NodeId) {
        if let Some(contact) = self.view.get_mut(subject).and_then(MemberRecord::contact_mut) {
            contact.suspicion.withheld.remove(accuser);
        }
        let news = News::Vote { subject: subject.clone(), accuser: accuser.clone() };
        self.queue.push(rank, news);
        self.urgency = self.urgency.max(Urgency::Some);
    }

    /// A vote in wire form, if it is still known.
    pub(super) fn vote_of(&self, subject: &NodeId, accuser: &NodeId, now: Instant) -> Option<(Vote, Option<Proof>)> {
        let held = || self.view.get(subject)?.contact()?.suspicion.vote_of(accuser, now);
        held().or_else(|| self.deaths.witness(subject, accuser))
    }

    /// Repeats accusations that only this node makes, twice in each pause budget. The members that were told may all
    /// have been behind a path that was cut, so that none could refute them.
    pub(super) fn repeat_unconfirmed_votes(&mut self, now: Instant) {
        let (own, budget) = (self.own.node.clone(), &self.config.budget);
        let is_due = |began: Instant| {
            let (waited, every) = (now.since(began).as_nanos(), budget.total().as_nanos() / 2);
            waited >= every && waited % every.max(1) < budget.period().as_nanos()
        };
        let unconfirmed = |suspect: &&NodeId| {
            let is_announced = !self.solitude.is_unshared(suspect);
            let contact = self.view.get(suspect).and_then(MemberRecord::contact);
            is_announced
                && contact.is_some_and(|contact| {
                    let Suspicion { votes, began, .. } = &contact.suspicion;
                    votes.len() == 1 && votes.contains_key(&own) && began.is_some_and(is_due)
                })
        };
        let unconfirmed: Vec<NodeId> = self.suspects.iter().filter(unconfirmed).cloned().collect();
        for suspect in &unconfirmed {
            reachable!(sites::ACCUSED_AGAIN);
            self.gossip_vote(suspect, &own);
        }
    }

    /// One of the votes against a suspect: this node's own, if it has one.
    pub(super) fn any_vote(&self, subject: &NodeId, now: Instant) -> Option<(Vote, Option<Proof>)> {
        let suspicion = &self.view.get(subject)?.contact()?.suspicion;
        let first = suspicion.votes.iter().find(|(_, record)| self.can_relay(record.proof.as_ref()))?.0;
        suspicion.vote_of(&self.own.node, now).or_else(|| suspicion.vote_of(first, now))
    }

    /// A suspicion in wire form, with one vote if there is any.
    pub(super) fn accusation(&self, now: Instant, claim: Claim) -> Update {
        let (vote, proof) = self.any_vote(&claim.node, now).map_or((None, None), |(vote, proof)| (Some(vote), proof));
        Update { claim, vote, proof }
    }

    /// Only for the planted bug.
    pub(super) fn accuse_all(&mut self, now: Instant, gap: Duration) {
        for neighbour in self.plan.neighbours() {
            self.accuse(now, &neighbour, now - gap, Helpers::default());
        }
    }
}
