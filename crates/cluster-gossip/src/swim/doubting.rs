//! Verdicts of other members: when they are believed at once, and when they count only as a suspicion.

use std::time::Duration;

use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::Swim;
use super::suspicion::{Sign, Suspicion, VoteRecord};
use super::view::MemberRecord;
use crate::wire::Vote;

/// The member that reports a verdict.
#[derive(Debug, Clone, Copy)]
pub(super) struct Teller<'a> {
    pub(super) node: &'a NodeId,
    /// How long the accused member has to refute, before this node believes the verdict without evidence of its own.
    pub(super) time_to_refute: Duration,
}

impl Swim {
    /// Whether to treat a verdict of others as a mere suspicion, because it may be the mistake of an isolated member.
    /// This is so if this node has heard the subject within the pause budget, or had no reason to suspect it: a correct
    /// verdict comes seconds after its votes. The suspicion is gossiped, so that its subject can refute it. A correct
    /// verdict will come again, because nodes that know better correct a mere suspicion.
    ///
    /// Nor is a single sender enough: other members must have voted, all with a long enough silence, or a second sender
    /// must say the same.
    pub(super) fn is_doubtful(
        &self,
        now: Instant,
        claim: &Claim,
        vote: Option<&Vote>,
        known: &Member,
        teller: Teller<'_>,
    ) -> bool {
        let same_process = known.state().is_live() && known.claim.life == claim.life;
        if claim.state != State::Failed || !same_process {
            return false;
        }
        if vote.is_some() {
            // It comes with the reason, so this node judges for itself.
            return true;
        }
        let Some(record) = self.view.get(&claim.node) else { return true };
        let is_recent = |sign: Instant| sign + self.config.budget.total() > now;
        let heard_lately = self.first_hand_sign(&claim.node, record).is_some_and(is_recent);
        let long_suspect = known.state() == State::Suspect && known.since + teller.time_to_refute <= now;
        let confirmed = record.contact().map(|contact| &contact.suspicion).is_some_and(|suspicion| {
            let latest = self.signs_by_others(suspicion, teller.node).max();
            suspicion.verdict_by.iter().any(|other| other != teller.node) || latest.is_some_and(|sign| !is_recent(sign))
        });
        heard_lately || !long_suspect || !confirmed
    }

    /// `teller` says that a member has failed, but this node has no reason to think so. It believes this unless the
    /// member refutes it in time. If nothing confirms the verdict, that time is much longer.
    pub(super) fn doubt_verdict(&mut self, now: Instant, incoming: &Claim, teller: Teller<'_>) {
        let (time, alone) = (teller.time_to_refute, self.config.budget.total() * 6);
        let is_backed = self.backs_verdict(now, &incoming.node, teller);
        let Some(known) = self.view.get_mut(&incoming.node) else { return };
        let held = known.claim();
        if (held.state, held.life, held.incarnation) == (State::Suspect, incoming.life, incoming.incarnation) {
            let suspicion = &mut known.ensure_contact().suspicion;
            if suspicion.verdict_by.len() < 2 && !suspicion.verdict_by.contains(teller.node) {
                suspicion.verdict_by.push(teller.node.clone());
            }
            let room = suspicion.votes.len() < self.config.observers * 2;
            if let Some(peer) = self.links.get(teller.node).filter(|_| room) {
                // The member must have been silent for the teller too, and for long enough. This counts as the teller's
                // vote, but only on this node, which heard it over the teller's own link.
                let sign = Sign { life: peer.life, ms: 0 };
                let silent_since = suspicion.began.unwrap_or(now) - self.config.budget.total();
                let record = VoteRecord::own(now, sign, silent_since, silent_since);
                suspicion.enter(now, teller.node.clone(), record);
            }
            let is_confirmed = is_backed || suspicion.verdict_by.len() >= 2;
            let at = *suspicion.began.get_or_insert(now) + if is_confirmed { time } else { alone };
            suspicion.believed_at = Some(suspicion.believed_at.map_or(at, |known| known.min(at)));
            self.timers.next_judgement = self.timers.next_judgement.min(at);
            self.judge_soon(now);
            if !is_confirmed {
                // Another member may know more.
                self.sync_soon(now);
            }
        }
    }

    /// Whether a suspect has had time to refute, and an accuser other than `teller` has not heard it for the pause
    /// budget. The teller's verdict then only waits until the later signs of life are that old too.
    fn backs_verdict(&self, now: Instant, subject: &NodeId, teller: Teller<'_>) -> bool {
        let known = self.view.get(subject).filter(|known| known.member.since + teller.time_to_refute <= now);
        let Some(contact) = known.and_then(MemberRecord::contact) else { return false };
        self.signs_by_others(&contact.suspicion, teller.node).any(|sign| sign + self.config.budget.total() <= now)
    }

    /// When each accuser other than `teller` last heard the suspect.
    fn signs_by_others(&self, suspicion: &Suspicion, teller: &NodeId) -> impl Iterator<Item = Instant> {
        let others = suspicion.votes.iter().filter(move |(accuser, _)| *accuser != teller);
        others.map(|(accuser, vote)| self.counted_sign(suspicion, accuser, vote))
    }
}
