//! How this node stands with the others.

pub(super) mod newcomers;
pub(super) mod quorum;

use cluster_types::{Instant, NodeId, State};

use super::Swim;
use crate::wire::Update;
use newcomers::Welcome;
use quorum::{Standing, StandingCheck, StandingContext};

impl Swim {
    /// From now on, this node pings its observers often enough to know its standing, even when its scheduled probes are
    /// too rare for that.
    pub fn keep_standing(&mut self, now: Instant) {
        self.quorum.keep(now, self.view.live() > 0);
    }

    /// How this node stands with the other members.
    #[must_use]
    pub fn standing(&self, now: Instant) -> Standing {
        self.quorum.standing(now, self.leaving.is_some())
    }

    /// How many members may be on the other side of a partition: they failed because of silence, and no majority has
    /// answered since. Failures that a kernel confirmed do not count, nor do those from before this node joined.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.quorum.missing(&self.view)
    }

    /// From now on, a majority is one of at least this many members, including this node.
    pub const fn expect(&mut self, members: usize) {
        self.quorum.expect(members);
    }

    /// Whether the live members are at most half of the expected ones or, without newcomers, fewer than the missing.
    #[must_use]
    pub fn is_outnumbered(&self) -> bool {
        self.quorum.is_outnumbered(&self.view)
    }

    /// Whether this node counts another one towards its majority.
    #[must_use]
    pub fn welcome(&self, node: &NodeId) -> Welcome {
        self.quorum.welcome(node, &self.view)
    }

    /// How often this node has heard that it was declared failed. Each time begins a new epoch.
    #[must_use]
    pub const fn verdicts_heard(&self) -> u64 {
        self.quorum.verdicts_heard()
    }

    /// Handles a statement about this node. If it is an accusation, its accuser does not hear this node. An accusation
    /// that was refuted may still be circulating and is ignored, unless it comes over the accuser's own link: then the
    /// accuser has not heard the refutation either.
    pub(super) fn note_accused(&mut self, now: Instant, accusation: &Update, from: &NodeId) {
        let Update { claim, vote, .. } = accusation;
        let by = vote.as_ref().map_or(from, |vote| &vote.accuser);
        let is_accusation = matches!(claim.state, State::Suspect | State::Failed) && claim.life == self.own.life;
        if !is_accusation || (claim.incarnation < self.own.incarnation && by != from) {
            return;
        }
        let is_verdict = claim.state == State::Failed && claim.incarnation >= self.own.incarnation;
        if self.quorum.note_accused(now, by, is_verdict, self.config.observers * 2) {
            self.judge_standing(now, false);
        }
    }

    /// Judges this node's standing from the known answers. If it `asks`, and the standing is kept, pings more members.
    pub(super) fn judge_standing(&mut self, now: Instant, asks: bool) {
        let (observers, is_deaf) = (self.plan.observers_of(&self.own.node), self.isolation.is_deaf(now));
        let context =
            StandingContext { now, config: &self.config, view: &self.view, links: &self.links, observers, is_deaf };
        let StandingCheck { needed, is_catching_up } = self.quorum.judge(&context);
        if is_catching_up {
            // The news missed meanwhile is fetched from one member after another.
            self.timers.next_sync = self.timers.next_sync.min(now + self.config.budget.period());
        }
        if asks {
            self.quorum.take_ping_targets(&context, needed).iter().for_each(|node| self.ping(now, node));
        }
    }
}
