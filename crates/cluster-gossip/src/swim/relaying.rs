//! Which votes of other members this node passes on.
//!
//! A verdict needs two thirds of the observers, and suspected observers count towards that. When many members die at
//! once, three or four votes are therefore enough, while a dozen observers and stand-ins cast one. So a node that has
//! passed on enough votes withholds further ones, unless they report a later sign of life, which delays the verdict
//! everywhere. If the votes that it passed on cease to be enough, the withheld ones follow.

use std::collections::BTreeSet;

use cluster_failure::Case;
use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::Swim;
use crate::broadcast::{News, Rank, VOTE_TRANSMISSIONS};
use crate::sites;
use crate::wire::Vote;

/// How many more votes are passed on than a verdict needs: gossip may miss a member.
const SPARE_VOTES: usize = 1;

impl Swim {
    /// Passes on a further vote against a suspect, unless the other members can do without it.
    pub(super) fn relay_new_vote(&mut self, now: Instant, suspect: &NodeId, accuser: &NodeId) {
        let Some(known) = self.view.get_mut(suspect) else { return };
        let suspicion = &mut known.ensure_contact().suspicion;
        if suspicion.has_later_sign_than(accuser) {
            suspicion.withheld.insert(accuser.clone());
            if self.has_relayed_quorum(now, suspect, SPARE_VOTES) {
                return reachable!(sites::VOTE_WITHHELD);
            }
        }
        self.gossip_vote_as(Rank::Confirmation, suspect, accuser);
    }

    /// Passes on the withheld votes against a suspect if the others are no longer enough, because its observers have
    /// changed or have refuted their own suspicion.
    pub(super) fn release_withheld_votes(&mut self, now: Instant, suspect: &NodeId) {
        while let Some(accuser) = self.withheld(suspect).and_then(BTreeSet::first).cloned()
            && !self.has_relayed_quorum(now, suspect, 0)
        {
            self.gossip_vote_as(Rank::Confirmation, suspect, &accuser);
        }
    }

    fn withheld(&self, suspect: &NodeId) -> Option<&BTreeSet<NodeId>> {
        Some(&self.view.get(suspect)?.contact()?.suspicion.withheld)
    }

    /// Whether the votes that were passed on are enough for the earliest verdict, with `spare` votes to spare.
    fn has_relayed_quorum(&self, now: Instant, suspect: &NodeId, spare: usize) -> bool {
        let case = self.view.get(suspect).and_then(|known| self.case(now, suspect, known));
        let Some((case, withheld)) = case.zip(self.withheld(suspect)) else { return false };
        let withheld = self.plan.observers_of(suspect).iter().filter(|observer| withheld.contains(*observer)).count();
        let explicit_votes = case.explicit_votes.saturating_sub(withheld + spare);
        self.config.budget.has_quorum(&Case { explicit_votes, ..case })
    }

    /// `teller` has sent a vote, so it need not be sent the same one.
    pub(super) fn note_vote_held(&mut self, subject: &NodeId, vote: &Vote, teller: &NodeId) {
        if !vote.ended && self.view.claim(subject).is_some_and(|claim| self.holds_vote(claim, vote)) {
            let news = News::Vote { subject: subject.clone(), accuser: vote.accuser.clone() };
            self.queue.note_held(&news, teller, VOTE_TRANSMISSIONS);
        }
    }
}
