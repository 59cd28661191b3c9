//! What the layers above want told, and how urgently. Nothing is sent here: `sending` does that when the input has been
//! handled, or with a tick.

use cluster_types::{Instant, NodeId};

use super::Gossip;
use super::pace::Urgency;
use crate::broadcast::{News, Rank, vote_transmissions};

impl Gossip<'_> {
    /// Queues the record of a member for the ticks.
    pub(crate) fn queue_claim(&mut self, rank: Rank, node: NodeId) {
        self.state.queue.push(rank, News::Claim(node));
    }

    pub(crate) fn queue_own_claim(&mut self, rank: Rank) {
        self.queue_claim(rank, self.shared.own.node.clone());
    }

    /// Gossips the record of a member, both at once and with the ticks.
    pub(crate) fn announce(&mut self, node: NodeId) {
        self.queue_claim(Rank::Membership, node);
        self.raise_urgency(Urgency::Fanout);
    }

    /// Tells all linked members of this node's new incarnation at once, and begins the ticks.
    pub(crate) fn announce_refutation(&mut self, now: Instant) {
        self.queue_own_claim(Rank::Membership);
        self.raise_urgency(Urgency::AllLinks);
        self.state.pace.tick_by(now);
    }

    pub(crate) fn unqueue_claim(&mut self, node: NodeId) {
        self.state.queue.remove(&News::Claim(node));
    }

    /// Queues a vote for the ticks.
    pub(crate) fn queue_vote(&mut self, rank: Rank, subject: &NodeId, accuser: &NodeId) {
        self.state.queue.push(rank, vote_news(subject, accuser));
    }

    /// Queues a vote again that has been sent so often already.
    pub(crate) fn requeue_vote(&mut self, subject: &NodeId, accuser: &NodeId, times_sent: u32) {
        self.state.queue.push_sent(Rank::Membership, vote_news(subject, accuser), times_sent);
    }

    pub(crate) fn unqueue_votes(&mut self, subject: &NodeId) {
        self.state.queue.remove_votes(subject);
    }

    /// `peer` has sent a copy of a vote, so it need not be told of it.
    pub(crate) fn note_vote_held(&mut self, subject: &NodeId, accuser: &NodeId, peer: &NodeId) {
        self.state.queue.note_held(&vote_news(subject, accuser), peer, vote_transmissions(self.shared.view.live()));
    }

    /// Tells a peer what this node knows about a member, once the present input is handled.
    pub(crate) fn correct_about(&mut self, to: &NodeId, about: &NodeId) {
        self.state.corrections.schedule(to, about);
    }

    /// The same for this node's own claim.
    pub(crate) fn correct_about_own(&mut self, to: &NodeId) {
        self.state.corrections.schedule(to, &self.shared.own.node);
    }

    /// The news of the present input is at least this urgent.
    pub(crate) fn raise_urgency(&mut self, urgency: Urgency) {
        self.state.pace.raise_urgency(urgency);
    }

    /// Makes the next ticks come soon.
    pub(crate) fn speed_up(&mut self, now: Instant) {
        self.state.pace.speed_up(now);
    }

    /// Leaves the ordinary news of the present input to the tick.
    pub(crate) fn defer_to_tick(&mut self) {
        self.state.pace.defer_to_tick();
    }
}

pub(super) fn vote_news(subject: &NodeId, accuser: &NodeId) -> News {
    News::Vote { subject: subject.clone(), accuser: accuser.clone() }
}
