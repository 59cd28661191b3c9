//! What a node does when it hears no other member at all.
//!
//! It cannot know whether all others are gone or it is isolated itself, so it keeps its conclusions to itself. When it
//! hears a member again, it withdraws its conclusions about that member, and about all members that it has no link to
//! and cannot ask. It probes the others once more, and announces its conclusions about those that do not answer.
//!
//! So a node that was isolated for a minute declares no member failed when it comes back, and the last of sixteen nodes
//! knows that the other fifteen are dead as soon as any other node would.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Claim, Incarnation, Instant, Life, NodeId, State};

use super::dissemination::Urgency;
use super::round::{Cause, Stage};
use super::suspicion::Helpers;
use super::{Output, Swim, view};
use crate::broadcast::{News, Rank};
use crate::registry::Statement;
use crate::sites;

/// What was known about a member before this node, while alone, concluded otherwise.
#[derive(Debug, Clone, Copy)]
struct Prior {
    life: Life,
    incarnation: Incarnation,
    state: State,
}

/// When any member was last heard, and what this node has concluded since.
#[derive(Debug)]
pub(super) struct Isolation {
    last_heard: Instant,
    concluded: BTreeMap<NodeId, Prior>,
    /// When the others are told of this, if none of the members concerned is heard before.
    announce_at: Option<Instant>,
}

impl Isolation {
    pub(super) const fn new(now: Instant) -> Self {
        Self { last_heard: now, concluded: BTreeMap::new(), announce_at: None }
    }

    /// Whether no member was heard after `moment`.
    pub(super) fn is_since(&self, moment: Instant) -> bool {
        self.last_heard <= moment
    }

    /// For how long no member was heard.
    pub(super) fn lasts(&self, now: Instant) -> Duration {
        now.since(self.last_heard)
    }

    /// Whether the record of a member is this node's own conclusion, which it has not announced.
    pub(super) fn has_concluded(&self, node: &NodeId) -> bool {
        self.concluded.contains_key(node)
    }

    /// This node was stopped for `gap`.
    pub(super) fn shift(&mut self, now: Instant, gap: Duration) {
        self.last_heard = (self.last_heard + gap).min(now);
    }

    /// Saves the record of a member before it changes. After several changes, the first saved record counts.
    pub(super) fn save_prior(&mut self, claim: &Claim) {
        let Claim { life, incarnation, state, .. } = *claim;
        self.concluded.entry(claim.node.clone()).or_insert(Prior { life, incarnation, state });
    }
}

impl Swim {
    /// Whether this node has lost contact with all others: it has heard none of them for half the pause budget and a
    /// period (4.15 s in `lan`), or has declared them all failed, one of them at least by silence.
    #[must_use]
    pub fn is_isolated(&self, now: Instant) -> bool {
        let budget = &self.config.budget;
        match self.view.live() {
            0 => self.missing() > 0,
            _ => self.isolation.lasts(now) >= budget.total() / 2 + budget.period(),
        }
    }

    /// Whether no member was heard for as long as a verdict takes: there is no other vote to wait for.
    pub(super) fn is_alone(&self, now: Instant) -> bool {
        let budget = &self.config.budget;
        self.isolation.lasts(now) >= budget.total().saturating_sub(budget.period())
    }

    /// Whether this node keeps its conclusions to itself for now.
    pub(super) fn hears_nobody(&self, now: Instant) -> bool {
        self.isolation.lasts(now) >= self.config.budget.period() * 2
    }

    /// A node that hears no member probes all linked members: with few members left, their turns are seconds apart.
    pub(super) fn sweep_if_alone(&mut self, now: Instant) {
        if self.hears_nobody(now) {
            self.live_linked().iter().for_each(|node| self.start_round_because(now, node, Cause::Sweep));
        }
    }

    /// While there are suspects, a node that has not heard any member for a moment probes one that is not suspected. The
    /// turns of the suspects are lost, and it must not take the pauses between the others for its own isolation.
    pub(super) fn keep_in_touch(&mut self, now: Instant) {
        if !self.suspects.is_empty() && self.isolation.lasts(now) >= self.config.budget.period() / 2 {
            let mut healthy = self.live_linked();
            healthy.retain(|node| !self.suspects.contains(node));
            if let Some(node) = self.any_of(&healthy) {
                self.start_round_because(now, &node, Cause::Sweep);
            }
        }
    }

    /// A node that hears no member also suspects the members that others observe, because no observer tells it that
    /// they are alive.
    pub(super) fn suspect_all_if_alone(&mut self, now: Instant) {
        if self.isolation.lasts(now) < self.config.budget.total() / 2 || self.leaving.is_some() {
            return;
        }
        let since = self.isolation.last_heard;
        let alive = self.view.iter().filter(|known| known.state() == State::Alive);
        let alive: Vec<NodeId> = alive.map(|known| known.claim().node.clone()).collect();
        for node in alive {
            self.accuse(now, &node, since, Helpers::default());
        }
    }

    /// Process `life` of a node was heard.
    pub(super) fn note_heard_from(&mut self, now: Instant, node: &NodeId, life: Option<Life>) {
        let lasted = self.isolation.lasts(now);
        self.isolation.last_heard = now;
        if self.isolation.concluded.is_empty() {
            return;
        }
        let held = self.view.claim(node).map(|claim| claim.life);
        if life.is_some_and(|life| held != Some(life)) {
            // This process was not known, so it was started after the known ones had ended. (Without a link, the
            // sender's life is not known.)
            return self.announce_all();
        }
        self.roll_back(now, std::slice::from_ref(node));
        let long = lasted >= self.config.budget.period() * 2;
        if long {
            self.end_isolation(now, lasted);
        } else if self.isolation.announce_at.is_none() {
            self.announce_all();
        }
    }

    /// A member was heard after a long silence. Members that this node can ask are probed once more before it accuses
    /// them openly. It knows nothing about the others, but another node may.
    fn end_isolation(&mut self, now: Instant, lasted: Duration) {
        let budget = &self.config.budget;
        self.isolation.announce_at = Some(now + budget.period().mul_f64(1.5));
        if lasted >= budget.total() {
            self.excuse(now, lasted);
        }
        let mut doubted = self.cancel_pending_probes();
        doubted.extend(self.isolation.concluded.keys().cloned());
        let (asked, unknown): (Vec<NodeId>, Vec<NodeId>) =
            doubted.into_iter().partition(|node| self.links.contains_key(node));
        self.roll_back(now, &unknown);
        asked.iter().for_each(|node| self.start_round_because(now, node, Cause::Sweep));
    }

    /// Cancels the probes and dials from the time when no member could answer: if they failed, that would say nothing
    /// about their targets. Returns the members that were being probed.
    fn cancel_pending_probes(&mut self) -> BTreeSet<NodeId> {
        let own = self.rounds.numbers(|round| !matches!(round.stage, Stage::Helping { .. }));
        let asked = own.into_iter().filter_map(|seq| self.rounds.remove(seq)).map(|round| round.target).collect();
        self.view
            .iter_mut()
            .filter_map(view::MemberRecord::contact_mut)
            .for_each(|contact| contact.waiting_since = None);
        asked
    }

    /// Announces what this node concluded while it was alone, if that is due.
    pub(super) fn announce_if_due(&mut self, now: Instant) {
        if self.isolation.announce_at.is_some_and(|at| now >= at) {
            self.announce_all();
        }
    }

    fn announce_all(&mut self) {
        self.isolation.announce_at = None;
        let concluded = std::mem::take(&mut self.isolation.concluded);
        concluded.into_keys().for_each(|node| self.announce(&node));
    }

    /// Restores the previous records of these members. The changes were never announced, so this need not be announced
    /// either.
    fn roll_back(&mut self, now: Instant, nodes: &[NodeId]) {
        let urgency = self.urgency;
        for node in nodes {
            let Some(before) = self.isolation.concluded.remove(node) else { continue };
            let Some(member) = self.view.get(node).map(|known| Arc::clone(&known.member)) else { continue };
            let same = (member.claim.life, member.claim.incarnation) == (before.life, before.incarnation);
            if same && member.state() > before.state && !member.state().is_leave() {
                reachable!(sites::TAKEN_BACK);
                let claim = Claim { state: before.state, ..member.claim.clone() };
                self.adopt_quietly(now, claim, Some(&member));
                if member.state() == State::Failed && before.state != State::Alive {
                    // Others suspected it as well, and it is back all the same.
                    self.note_merge(now);
                }
                self.strangers.ask_soon(now);
                self.publish_rollback(node);
            }
        }
        self.urgency = urgency;
    }

    fn publish_rollback(&mut self, node: &NodeId) {
        let Some(known) = self.view.get(node).filter(|_| !self.strangers.hides(node)) else { return };
        let member = Arc::clone(&known.member);
        self.emit(Output::Publish(Statement { evidence: None, withdraws: true, member }));
    }

    /// Tells the others what this node concluded about a member while it heard none.
    fn announce(&mut self, node: &NodeId) {
        match self.view.get(node).map(view::MemberRecord::state) {
            Some(State::Suspect) => {
                let own = self.own.node.clone();
                if self.any_vote_of(node, &own) {
                    self.gossip_vote(node, &own);
                }
            }
            Some(State::Failed) => {
                self.queue.push(Rank::Membership, News::Claim(node.clone()));
                self.urgency = self.urgency.max(Urgency::Some);
            }
            _ => {}
        }
    }
}
