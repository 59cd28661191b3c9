//! Leaving. A leaving node tells every linked member directly, repeats this until each has acknowledged, and counts the
//! acknowledgements.
//!
//! A seed takes a newcomer in before the newcomer knows the seed, so linked peers that are not in the view are told too.
//! Each announcement carries the node's signed claim. A peer that does not know the node yet records that claim, and a
//! request to join that arrives later does not supersede it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Accusation, Claim, Evidence, Instant, NodeId, State};

use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::sites;
use crate::swim::Swim;
use crate::swim::known::leave::{Leave, LeaveProgress};
use crate::wire::DatagramKind;

impl Swim {
    /// Leaves for good. From now on this node does not probe or refute; it announces its leave and answers others.
    pub fn leave(&mut self, now: Instant) {
        self.begin_leave(now, None);
    }

    /// Leaves for a moment, for example to restart. The others keep its place until `back_within` has passed. If it is
    /// not back by then, it has failed.
    pub fn go_away(&mut self, now: Instant, back_within: Duration) {
        self.begin_leave(now, Some(back_within));
    }

    fn begin_leave(&mut self, now: Instant, back_within: Option<Duration>) {
        if self.leaving.is_some() {
            return;
        }
        self.rounds.clear();
        if self.rivals.is_lost() {
            // The name belongs to the other process, which stays.
            self.leaving = Some(Leave::new(now, BTreeSet::new()));
            return;
        }
        self.own.state = if back_within.is_some() { State::Away } else { State::Left };
        if let Some(span) = back_within {
            self.own.facts = self.own.facts.back_within(span);
        }
        let to_tell = self.links.peers().map(|peer| &peer.node).filter(|node| self.may_be_member(node));
        self.leaving = Some(Leave::new(now, to_tell.cloned().collect()));
        self.publish_own();
        if !self.config.has(Bug::StarvedLeave) {
            self.queue.push(Rank::Leave, News::Claim(self.own.node.clone()));
        }
        self.resend_leave(now);
    }

    fn may_be_member(&self, node: &NodeId) -> bool {
        self.view.claim(node).is_none_or(|claim| claim.state.is_live())
    }

    /// A link has come up. If this node is leaving, the peer may have taken it in on its hello.
    pub(crate) fn extend_leave(&mut self, now: Instant, node: &NodeId) {
        if self.own.state.is_leave() && self.may_be_member(node) {
            self.leaving.iter_mut().for_each(|leave| leave.add(now, node));
            self.resend_leave(now);
        }
    }

    /// The progress of the leave. `None` if this node is not leaving.
    #[must_use]
    pub fn leave_progress(&self) -> Option<LeaveProgress> {
        self.leaving.as_ref().map(Leave::progress)
    }

    /// Handles a member's announcement that it is leaving.
    pub(crate) fn handle_leave(
        &mut self,
        now: Instant,
        from: &NodeId,
        incarnation: u64,
        back_within: Option<Duration>,
    ) {
        let known = self.view.claim(from).cloned();
        // A process that lost its name to another one does not speak for that name.
        let life = self.links.get(from).map(|peer| peer.life);
        if let Some(before) = known.filter(|known| Some(known.life) == life) {
            let incarnation = cluster_types::Incarnation::from_raw(incarnation).max(before.incarnation);
            let claim = match back_within {
                Some(span) => {
                    Claim { state: State::Away, incarnation, facts: before.facts.back_within(span), ..before }
                }
                None => Claim { state: State::Left, incarnation, ..before },
            };
            self.learn(now, crate::wire::Update::unproven(claim), from);
        }
        // A member that is leaving too will not hear this node's announcement, and does not need to.
        self.leaving.iter_mut().for_each(|leave| leave.note_acked(from));
        self.send(now, from, DatagramKind::LeaveAck, 0, None);
    }

    /// Declares members failed that are away and were due back by now.
    pub(crate) fn fail_overdue_away(&mut self, now: Instant) {
        let overdue: Vec<NodeId> =
            self.away_until.iter().filter(|(_, by)| now >= **by).map(|(node, _)| node.clone()).collect();
        for node in overdue {
            reachable!(sites::NOT_BACK);
            self.away_until.remove(&node);
            let Some(member) = self.view.get(&node).map(|known| Arc::clone(&known.member)) else { continue };
            let silence = now.since(member.since);
            self.adopt(now, Claim { state: State::Failed, ..member.claim.clone() }, Some(&member));
            self.publish_with(now, &node, Some(Evidence { silence, ..Evidence::bare(Accusation::NotBack) }), false);
        }
    }

    pub(crate) fn resend_leave(&mut self, now: Instant) {
        let due = self.leaving.as_mut().map(|leave| leave.take_due(now)).unwrap_or_default();
        if self.config.has(Bug::StarvedLeave) {
            return;
        }
        for to in &due {
            // News leaves the queue after a few datagrams, all of which may have been lost.
            self.queue.push(Rank::Leave, News::Claim(self.own.node.clone()));
            self.send(now, to, DatagramKind::Leave, self.own.incarnation.get(), None);
        }
    }
}
