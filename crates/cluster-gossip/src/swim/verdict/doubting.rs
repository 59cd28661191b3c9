//! Verdicts of other members: when they are believed at once, and when they count only as a suspicion.

use std::time::Duration;

use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::dossier::Dossier;
use crate::swim::Swim;
use crate::swim::known::records::Arrival;
use crate::swim::known::suspicion::{Sign, VoteRecord};
use crate::wire::Vote;

/// The member that reports a verdict.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Teller<'a> {
    node: &'a NodeId,
    /// How long the accused member has to refute, before this node believes the verdict without evidence of its own.
    time_to_refute: Duration,
}

impl<'a> Teller<'a> {
    /// In a list, a verdict comes without its votes, and only as often as views are compared. So its subject has longer
    /// to refute it.
    pub(crate) fn new(node: &'a NodeId, arrival: Arrival, pause_budget: Duration) -> Self {
        Self { node, time_to_refute: if arrival == Arrival::Single { pause_budget / 2 } else { pause_budget } }
    }
}

impl Swim {
    /// Whether to treat a verdict of others as a mere suspicion, because it may be the mistake of an isolated member.
    /// This is so if this node has heard the subject within the pause budget, or had no reason to suspect it: a correct
    /// verdict comes seconds after its votes. The suspicion is gossiped, so that its subject can refute it. A correct
    /// verdict will come again, because nodes that know better correct a mere suspicion.
    ///
    /// Nor is a single sender enough: other members must have voted, all with a long enough silence, or a second sender
    /// must say the same.
    pub(crate) fn is_doubtful(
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
        // With a vote, it comes with the reason, so this node judges for itself.
        let believes = |dossier: Dossier<'_>| dossier.believes(teller.node, teller.time_to_refute);
        vote.is_some() || !self.dossier(now, &claim.node).is_some_and(believes)
    }

    /// `teller` says that a member has failed, but this node has no reason to think so. It believes this unless the
    /// member refutes it in time. If nothing confirms the verdict, that time is much longer.
    pub(crate) fn doubt_verdict(&mut self, now: Instant, incoming: &Claim, teller: Teller<'_>) {
        let (time, alone) = (teller.time_to_refute, self.config.budget.total() * 6);
        let is_backed =
            self.dossier(now, &incoming.node).is_some_and(|it| it.backs(teller.node, teller.time_to_refute));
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
            suspicion.look_at = Instant::ORIGIN;
            self.timers.judge_by(at);
            self.timers.judge_soon(now);
            if !is_confirmed {
                // Another member may know more.
                self.timers.sync_soon(now, &mut self.draws);
            }
        }
    }
}
