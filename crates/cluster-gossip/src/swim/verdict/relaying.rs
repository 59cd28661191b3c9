//! Which votes of other members this node passes on.
//!
//! A verdict needs two thirds of the observers, and suspected observers count towards that. When many members die at
//! once, three or four votes are therefore enough, while a dozen observers and stand-ins cast one. So a node that has
//! passed on enough votes withholds further ones, unless they report a later sign of life, which delays the verdict
//! everywhere. If the votes that it passed on cease to be enough, the withheld ones follow.

use cluster_failure::Case;
use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use crate::broadcast::{News, Rank, vote_transmissions};
use crate::seal::Proof;
use crate::sites;
use crate::swim::Swim;
use crate::swim::known::suspicion::VoteRecord;
use crate::wire::Vote;

/// How many more votes are passed on than a verdict needs: gossip may miss a member.
const SPARE_VOTES: usize = 1;

impl Swim {
    /// `teller` has sent a copy of a vote, which is recorded. Passes the vote on unless the others can do without it.
    ///
    /// Every copy is judged anew, because its age is not signed: a liar must not make a late sign of life look old.
    fn relay_vote(&mut self, now: Instant, suspect: &NodeId, vote: &Vote, teller: &NodeId) {
        if vote.ended || !self.view.claim(suspect).is_some_and(|claim| self.records(now).holds_vote(claim, vote)) {
            return;
        }
        if self.view.suspicion(suspect).is_some_and(|suspicion| suspicion.withheld.contains(&vote.accuser)) {
            let sign = now - vote.age - vote.silence;
            let is_covered = self.relayed_votes(suspect).any(|(_, record)| record.likely_silent_since() >= sign);
            if is_covered && self.has_relayed_quorum(now, suspect, SPARE_VOTES) {
                return reachable!(sites::VOTE_WITHHELD);
            }
            self.gossip_vote(Rank::Confirmation, suspect, &vote.accuser);
        }
        let news = News::Vote { subject: suspect.clone(), accuser: vote.accuser.clone() };
        self.queue.note_held(&news, teller, vote_transmissions(self.view.live()));
    }

    /// Passes on withheld votes against a suspect if the others are no longer enough, because its observers have
    /// changed or have refuted their own suspicion.
    pub(crate) fn release_withheld_votes(&mut self, now: Instant, suspect: &NodeId) {
        while let Some(accuser) = self.view.suspicion(suspect).and_then(|held| held.withheld.first()).cloned()
            && !self.has_relayed_quorum(now, suspect, 0)
        {
            self.gossip_vote(Rank::Confirmation, suspect, &accuser);
        }
    }

    /// The votes against a suspect that this node has passed on, with their accusers.
    fn relayed_votes(&self, suspect: &NodeId) -> impl Iterator<Item = (&NodeId, &VoteRecord)> {
        self.view.suspicion(suspect).into_iter().flat_map(|suspicion| {
            let votes = suspicion.votes.iter().filter(|(accuser, _)| !suspicion.withheld.contains(*accuser));
            votes.filter(|(_, record)| record.proof.is_some() || !self.seal.is_demanded())
        })
    }

    /// Whether the votes that were passed on are enough for the earliest verdict, with `spare` votes to spare.
    fn has_relayed_quorum(&self, now: Instant, suspect: &NodeId, spare: usize) -> bool {
        let Some(case) = self.dossier(now, suspect).and_then(|it| it.case()) else { return false };
        let observers = self.plan.observers_of(suspect);
        let relayed = self.relayed_votes(suspect).filter(|(accuser, _)| observers.contains(accuser)).count();
        self.config.budget.has_quorum(&Case { explicit_votes: relayed.saturating_sub(spare), ..case })
    }

    /// Handles an accusation of `subject`, which is suspected already, as reported by `teller`.
    pub(crate) fn handle_vote(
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
        self.enter_vote(now, subject, vote.accuser.clone(), record);
        self.relay_vote(now, subject, &vote, teller);
    }
}
