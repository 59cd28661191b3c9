//! Leaving. A leaving node tells every linked member directly, repeats this until each has acknowledged, and counts the
//! acknowledgements.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Accusation, Claim, Evidence, Instant, NodeId, State};

use super::Swim;
use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::sites;
use crate::wire::DatagramKind;

/// The pause before a leave is sent again to members that have not acknowledged it: a few round trips in a local
/// network.
const RESEND: Duration = Duration::from_millis(100);

/// Members that have not acknowledged after this time, although another one has, will hear of the leave from others.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Leave {
    asked: usize,
    acknowledged: usize,
    waiting: BTreeSet<NodeId>,
    next_send: Instant,
    /// Until then, every member is waited for, even if others have acknowledged.
    alone_until: Instant,
}

impl Leave {
    /// When the leave is sent again, if an acknowledgement is missing.
    pub(super) fn next_send(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then_some(self.next_send)
    }
}

/// The progress of a leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaveProgress {
    /// How many members were told directly.
    pub asked: usize,
    /// How many of these have acknowledged, or are leaving themselves.
    pub acknowledged: usize,
    /// How many of these are still waited for.
    pub waiting: usize,
}

impl Swim {
    /// Leaves for good. From now on this node does not probe or refute; it announces its leave and answers others.
    pub fn leave(&mut self, now: Instant) {
        self.part(now, None);
    }

    /// Leaves for a moment, for example to restart. The others keep its place until `back_within` has passed. If it is
    /// not back by then, it has failed.
    pub fn go_away(&mut self, now: Instant, back_within: Duration) {
        self.part(now, Some(back_within));
    }

    fn part(&mut self, now: Instant, back_within: Option<Duration>) {
        if self.leaving.is_some() {
            return;
        }
        self.rounds.clear();
        if self.rivals.is_lost() {
            // The name belongs to the other process, which stays.
            self.leaving =
                Some(Leave { asked: 0, acknowledged: 0, waiting: BTreeSet::new(), next_send: now, alone_until: now });
            return;
        }
        self.own.state = if back_within.is_some() { State::Away } else { State::Left };
        if let Some(span) = back_within {
            self.own.facts = self.own.facts.back_within(span);
        }
        let waiting: BTreeSet<NodeId> = self.live_linked().into_iter().collect();
        let alone_until = now + ACK_TIMEOUT;
        self.leaving = Some(Leave { asked: waiting.len(), acknowledged: 0, waiting, next_send: now, alone_until });
        self.publish_own();
        if !self.config.has(Bug::StarvedLeave) {
            self.queue.push(Rank::Leave, News::Claim(self.own.node.clone()));
        }
        self.resend_leave(now);
    }

    /// The progress of the leave. `None` if this node is not leaving.
    #[must_use]
    pub fn leave_progress(&self) -> Option<LeaveProgress> {
        let Leave { asked, acknowledged, waiting, .. } = self.leaving.as_ref()?;
        Some(LeaveProgress { asked: *asked, acknowledged: *acknowledged, waiting: waiting.len() })
    }

    pub(super) fn resend_leave(&mut self, now: Instant) {
        let Some(leaving) = self.leaving.as_mut().filter(|leaving| now >= leaving.next_send) else {
            return;
        };
        leaving.next_send = now + RESEND;
        if leaving.acknowledged > 0 && now >= leaving.alone_until {
            // A link may be closed on the other side only, or the member is gone itself.
            leaving.waiting.clear();
        }
        if self.config.has(Bug::StarvedLeave) {
            return;
        }
        let waiting: Vec<NodeId> = leaving.waiting.iter().cloned().collect();
        let incarnation = self.own.incarnation.get();
        for to in waiting {
            self.send(now, &to, DatagramKind::Leave, incarnation, None);
        }
    }

    /// Handles a member's announcement that it is leaving.
    pub(super) fn handle_leave(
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
        self.note_leave_acked(from);
        self.send(now, from, DatagramKind::LeaveAck, 0, None);
    }

    /// The record of a member has changed. If it went away for a moment, this notes when it is due back.
    pub(super) fn note_away(&mut self, now: Instant, node: &NodeId) {
        let claim = self.view.claim(node).filter(|claim| claim.state == State::Away);
        match claim.map(|claim| claim.facts.returns_within()) {
            Some(span) => drop(self.expected.insert(node.clone(), now + span.unwrap_or_default())),
            None => drop(self.expected.remove(node)),
        }
    }

    /// Declares members failed that are away and were due back by now.
    pub(super) fn fail_overdue_away(&mut self, now: Instant) {
        let overdue: Vec<NodeId> =
            self.expected.iter().filter(|(_, by)| now >= **by).map(|(node, _)| node.clone()).collect();
        for node in overdue {
            reachable!(sites::NOT_BACK);
            self.expected.remove(&node);
            let Some(member) = self.view.get(&node).map(|known| Arc::clone(&known.member)) else { continue };
            let silence = now.since(member.since);
            self.adopt(now, Claim { state: State::Failed, ..member.claim.clone() }, Some(&member));
            self.publish_with(now, &node, Some(Evidence { silence, ..Evidence::bare(Accusation::NotBack) }));
        }
    }

    pub(super) fn note_leave_acked(&mut self, from: &NodeId) {
        if let Some(leaving) = &mut self.leaving {
            leaving.acknowledged += usize::from(leaving.waiting.remove(from));
        }
    }

    /// A member that was waited for is gone, so it need not be told any more.
    pub(super) fn waive_leave_ack(&mut self, node: &NodeId) {
        if let Some(leaving) = &mut self.leaving {
            leaving.waiting.remove(node);
        }
    }
}
