//! Which votes of other members this node passes on.
//!
//! A verdict needs two thirds of the observers, and suspected observers count towards that. When many members die at
//! once, three or four votes are therefore enough, while a dozen observers and stand-ins cast one. So a node that has
//! passed on enough votes withholds further ones, unless they report a later sign of life, which delays the verdict
//! everywhere. If the votes that it passed on cease to be enough, the withheld ones follow.

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::Verdicts;
use crate::broadcast::Rank;
use crate::seal::Proof;
use crate::sites;
use crate::swim::known::suspicion::VoteRecord;
use crate::swim::shared::assessment::Assessment;
use crate::wire::Vote;

/// How many more votes are passed on than a verdict needs: gossip may miss a member.
const SPARE_VOTES: usize = 1;

impl Verdicts<'_> {
    /// `sender` has sent a copy of a vote, which is recorded. Passes the vote on unless the others can do without it.
    ///
    /// Every copy is judged anew, because its age is not signed: a liar must not make a late sign of life look old.
    fn relay_vote(&mut self, now: Instant, suspect: &NodeId, vote: &Vote, sender: &NodeId) {
        if vote.ended
            || !self.shared.view.claim(suspect).is_some_and(|claim| self.shared.records(now).holds_vote(claim, vote))
        {
            return;
        }
        if self.shared.view.suspicion(suspect).is_some_and(|suspicion| suspicion.withheld.contains(&vote.accuser)) {
            let sign = now - vote.age - vote.silence;
            let is_needless =
                |it: Assessment<'_>| it.relayed_suffice(self.shared.seal.is_demanded(), SPARE_VOTES, Some(sign));
            if self.shared.assessment(now, suspect).is_some_and(is_needless) {
                return reachable!(sites::VOTE_WITHHELD);
            }
            self.gossip_vote(Rank::Confirmation, suspect, &vote.accuser);
        }
        self.gossip().note_vote_held(suspect, &vote.accuser, sender);
    }

    /// Passes on withheld votes against a suspect if the others are no longer enough, because its observers have
    /// changed or have refuted their own suspicion.
    pub(super) fn release_withheld_votes(&mut self, now: Instant, suspect: &NodeId) {
        let is_sealed = self.shared.seal.is_demanded();
        while let Some(accuser) = self.shared.view.suspicion(suspect).and_then(|held| held.withheld.first()).cloned()
            && !self.shared.assessment(now, suspect).is_some_and(|it| it.relayed_suffice(is_sealed, 0, None))
        {
            self.gossip_vote(Rank::Confirmation, suspect, &accuser);
        }
    }

    /// Handles an accusation of `subject`, which is suspected already, as reported by `sender`.
    pub(crate) fn handle_vote(
        &mut self,
        now: Instant,
        subject: &NodeId,
        (vote, proof): (Vote, Option<Proof>),
        sender: &NodeId,
    ) {
        if vote.accuser == self.shared.own.node {
            return;
        }
        let record = VoteRecord::sent_by(sender, now, &vote, proof);
        self.enter_vote(now, subject, vote.accuser.clone(), record);
        self.relay_vote(now, subject, &vote, sender);
    }
}
