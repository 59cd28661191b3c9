//! Suspicions: which members accuse which, and since when. Every member whose probes stayed unanswered has a vote,
//! which is gossiped to all members.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use super::Verdicts;
use crate::broadcast::Rank;
use crate::seal::statement_of_vote;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::suspicion::{Heard, Helpers, SignOfLife, VoteRecord};
use crate::swim::output::Output;
use crate::swim::shared::assessment::EXIT_VOTES_NEEDED;
use crate::wire::{DatagramKind, Update};

impl Verdicts<'_> {
    /// Accuses `target`, which has not answered this node's probes since `unanswered_since`.
    pub(crate) fn accuse(&mut self, now: Instant, target: &NodeId, unanswered_since: Instant, helpers: Helpers) {
        self.cast_vote(now, target, unanswered_since, helpers, false);
    }

    /// As [`accuse`](Self::accuse). `ended` if there is more than silence: the kernel there says that the process has
    /// ended.
    pub(super) fn cast_vote(
        &mut self,
        now: Instant,
        target: &NodeId,
        unanswered_since: Instant,
        helpers: Helpers,
        ended: bool,
    ) {
        let Some(known) = self.shared.view.get(target) else {
            return;
        };
        let before = Arc::clone(&known.member);
        let silent_since = known.last_sign();
        sometimes!(sites::HEARD_MEANWHILE, before.state().is_live() && silent_since > unanswered_since);
        if !before.state().is_live() || silent_since > unanswered_since {
            return;
        }
        let former = known.contact().and_then(|contact| contact.suspicion.votes.get(&self.shared.own.node));
        let is_first = former.is_none();
        let first = former.map_or(unanswered_since, |record| record.unanswered_since().min(unanswered_since));
        let sign = SignOfLife::own(self.shared.own.life, silent_since);
        let record = VoteRecord { helpers, ended, ..VoteRecord::own(now, sign, silent_since, first) };
        // If no member at all was heard since, this node may be deaf. It is not if a kernel has answered it.
        let quiet = !ended && self.shared.isolation.last_heard() <= unanswered_since;
        // What it has concluded alone takes more than a missing link to be shared.
        let shares = self.shared.isolation.is_unshared(target) && (ended || (!quiet && self.shared.links.has(target)));
        if before.state() == State::Alive {
            if quiet {
                self.shared.isolation.mark_unshared(target);
            }
            let claim = Claim { state: State::Suspect, ..before.claim.clone() };
            self.members().adopt(now, claim, Some(&before));
        }
        let own = self.shared.own.node.clone();
        self.enter_vote(now, target, own, record);
        self.sign_accusation(target);
        if before.state() == State::Alive {
            self.members().publish(now, target);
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
            self.gossip().send(now, target, DatagramKind::Gossip, 0, None);
        }
    }

    /// Signs this node's own accusation, if it is not signed yet.
    pub(super) fn sign_accusation(&mut self, subject: &NodeId) {
        let Some(known) = self.shared.view.get(subject) else { return };
        let own = &self.shared.own.node;
        let vote = known.contact().and_then(|contact| contact.suspicion.vote_of(own, Instant::ORIGIN));
        let Some((vote, None)) = vote else { return };
        let proof = self.shared.seal.sign(&statement_of_vote(known.claim(), &vote));
        if let Some(record) =
            self.shared.view.get_mut(subject).and_then(|known| known.ensure_contact().suspicion.votes.get_mut(own))
        {
            record.proof = proof;
        }
    }

    /// Joins another node's suspicion, if a probe by this node on behalf of others has been unanswered since the last
    /// sign of life.
    pub(crate) fn confirm_suspicion(&mut self, now: Instant, subject: &NodeId) {
        let missed = self.shared.view.contact(subject).and_then(|contact| contact.missed_since);
        if let Some(missed_since) = missed {
            reachable!(sites::SECONDED);
            self.accuse(now, subject, missed_since, Helpers::default());
        }
    }

    /// A probe on behalf of another node was not answered.
    pub(super) fn note_missed(&mut self, now: Instant, target: &NodeId, since: Instant) {
        if !self.shared.plan.observers_of(target).contains(&self.shared.own.node) {
            return;
        }
        let Some(known) = self.shared.view.get_mut(target).filter(|known| known.last_sign() <= since) else { return };
        known.ensure_contact().missed_since.get_or_insert(since);
        if known.state() == State::Suspect {
            self.confirm_suspicion(now, target);
        }
    }

    /// `asker` may be about to declare `subject` failed. If this node knows a later sign of life, it tells it so with a
    /// vote, also if it has declared the subject failed itself.
    pub(super) fn report_last_sign(&mut self, now: Instant, asker: &NodeId, subject: &NodeId) {
        let Some(sign) = self.shared.assessment(now, subject).and_then(|it| it.sign_to_report()) else { return };
        let own = self.shared.own.node.clone();
        if self.shared.view.is_suspect(subject) {
            if !self.shared.view.has_vote(subject, &own) {
                self.accuse(now, subject, now, Helpers::default());
            }
        } else if let Some(contact) = self.shared.view.contact_mut(subject) {
            contact.suspicion.enter(
                now,
                own.clone(),
                VoteRecord::own(now, SignOfLife::own(self.shared.own.life, sign), sign, now),
            );
            self.sign_accusation(subject);
        }
        let vote = self.shared.records(now).vote_of(subject, &own);
        if let Some((claim, (vote, proof))) = self.shared.view.claim(subject).zip(vote) {
            let claim = Claim { state: State::Suspect, ..claim.clone() };
            self.gossip().send_update(now, asker, &Update { claim, vote: Some(vote), proof });
        }
    }

    pub(super) fn enter_vote(&mut self, now: Instant, subject: &NodeId, accuser: NodeId, record: VoteRecord) {
        let ended = record.ended;
        let Some(known) = self.shared.view.get_mut(subject) else {
            return;
        };
        let votes_max = self.shared.config.observers * 2;
        let suspicion = &mut known.ensure_contact().suspicion;
        let room = suspicion.votes.len() < votes_max || accuser == self.shared.own.node;
        if !room && !suspicion.accuses(&accuser) {
            self.shared.stats.votes_over_limit += 1;
            return;
        }
        let is_first = suspicion.votes.is_empty();
        let heard = suspicion.enter(now, accuser.clone(), record);
        if heard == Heard::New && !is_first && !ended && accuser != self.shared.own.node {
            // Until `relay_vote` finds that the others need it.
            suspicion.withheld.insert(accuser.clone());
        }
        sometimes!(sites::LATE_VOTE, heard == Heard::Known && accuser != self.shared.own.node);
        if heard == Heard::Renewed {
            reachable!(sites::ACCUSER_HEARD_AGAIN);
        }
        if heard != Heard::Known {
            tracing::debug!(peer = %subject, by = %accuser, process_ended = ended, "member suspected");
            self.shared.timers.judge_soon(now);
            if ended {
                self.shared.timers.judge_by(now);
                self.gossip_exit(now, subject, &accuser);
            } else if self.shared.isolation.is_unshared(subject) {
                // This node may be deaf, so it keeps its vote to itself.
            } else if is_first || heard == Heard::Renewed {
                self.gossip_vote(Rank::Membership, subject, &accuser);
            } else if accuser == self.shared.own.node {
                self.gossip_vote(Rank::Confirmation, subject, &accuser);
            }
        }
    }

    /// Gossips a vote, both at once and with the ticks.
    pub(super) fn gossip_vote(&mut self, rank: Rank, subject: &NodeId, accuser: &NodeId) {
        if let Some(contact) = self.shared.view.contact_mut(subject) {
            contact.suspicion.withheld.remove(accuser);
        }
        self.gossip().queue_vote(rank, subject, accuser);
        self.gossip().raise_urgency(Urgency::Fanout);
    }

    /// Asks the kernel of a member's machine whether the process is still there.
    pub(super) fn check_exit(&mut self, now: Instant, node: &NodeId, timeout: Duration) {
        if self.shared.config.lifelines && self.shared.exits.begin(now, node, timeout) {
            self.port_probe(node);
        }
    }

    pub(super) fn port_probe(&mut self, node: &NodeId) {
        if let Some(claim) = self.shared.view.claim(node) {
            let port_probe = Output::PortProbe { node: node.clone(), life: claim.life, addr: claim.addr };
            self.shared.outbox.emit(port_probe);
        }
    }

    /// Gossips a vote that cites a kernel. This node's own vote goes to all linked members, if this node is one of
    /// those that do this. The votes of others go to a few members, as far as they are needed.
    fn gossip_exit(&mut self, now: Instant, subject: &NodeId, accuser: &NodeId) {
        let known = self.shared.view.suspicion(subject).map_or(0, |suspicion| suspicion.ended.len());
        self.gossip().queue_vote(Rank::Membership, subject, accuser);
        let urgency = match *accuser == self.shared.own.node {
            true if self.shared.assessment(now, subject).is_some_and(|it| it.announces_exit()) => Urgency::AllLinks,
            // A single vote is sent with the next tick, and so are votes beyond those that a verdict needs.
            _ if known == EXIT_VOTES_NEEDED => Urgency::Repeat,
            _ => Urgency::NextTick,
        };
        self.gossip().raise_urgency(urgency);
        self.gossip().speed_up(now);
    }

    /// Makes what this node has concluded alone about a member a conclusion like any other.
    pub(super) fn share(&mut self, now: Instant, node: &NodeId) {
        if !self.shared.isolation.clear_unshared(node) || !self.shared.view.is_suspect(node) {
            return;
        }
        self.shared.plan.set_impaired(now, node, true);
        self.shared.timers.judge_soon(now);
        let own = self.shared.own.node.clone();
        if self.shared.view.has_vote(node, &own) {
            self.gossip_vote(Rank::Membership, node, &own);
        } else {
            self.gossip().announce(node.clone());
        }
        self.prober().probe_accused(now, node);
    }
}
