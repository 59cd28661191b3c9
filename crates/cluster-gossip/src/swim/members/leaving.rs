//! Leaving. A leaving node tells every linked member directly, repeats this until each has acknowledged, and counts the
//! acknowledgements.
//!
//! A seed takes a newcomer in before the newcomer knows the seed, so linked peers that are not in the view are told too.
//! Each announcement carries the node's signed claim. A peer that does not know the node yet records that claim, and a
//! request to join that arrives later does not supersede it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::planted;
use cluster_sites::reachable;
use cluster_types::{Accusation, Claim, Evidence, Instant, NodeId, State};

use super::Members;
use crate::broadcast::Rank;
use crate::sites;
use crate::swim::known::leave::Leave;
use crate::wire::DatagramKind;

impl Members<'_> {
    /// Begins to leave: for good, or for at most `back_within`.
    pub(crate) fn begin_leave(&mut self, now: Instant, back_within: Option<Duration>, has_lost_name: bool) {
        if self.shared.leaving.is_some() {
            return;
        }
        self.prober().cancel_all_rounds();
        if has_lost_name {
            // The name belongs to the other process, which stays.
            self.shared.leaving = Some(Leave::new(now, BTreeSet::new()));
            return;
        }
        self.shared.own.state = if back_within.is_some() { State::Away } else { State::Left };
        if let Some(span) = back_within {
            self.shared.own.facts = self.shared.own.facts.back_within(span);
        }
        let to_tell = self.shared.links.peers().map(|peer| &peer.node).filter(|node| self.may_be_member(node));
        self.shared.leaving = Some(Leave::new(now, to_tell.cloned().collect()));
        self.shared.publish_own();
        if !planted!(StarvedLeave) {
            self.gossip().queue_own_claim(Rank::Leave);
        }
        self.resend_leave(now);
    }

    fn may_be_member(&self, node: &NodeId) -> bool {
        self.shared.view.claim(node).is_none_or(|claim| claim.state.is_live())
    }

    /// A link has come up. If this node is leaving, the peer may have taken it in on its hello.
    pub(crate) fn extend_leave(&mut self, now: Instant, node: &NodeId) {
        if self.shared.own.state.is_leave() && self.may_be_member(node) {
            if let Some(leave) = &mut self.shared.leaving {
                leave.add(now, node);
            }
            self.resend_leave(now);
        }
    }

    pub(crate) fn resend_leave(&mut self, now: Instant) {
        let due = self.shared.leaving.as_mut().map(|leave| leave.take_due(now)).unwrap_or_default();
        if planted!(StarvedLeave) {
            return;
        }
        let incarnation = self.shared.own.incarnation.get();
        for to in &due {
            // News leaves the queue after a few datagrams, all of which may have been lost.
            self.gossip().queue_own_claim(Rank::Leave);
            self.gossip().send(now, to, DatagramKind::Leave, incarnation, None);
        }
    }

    /// Declares members failed that are away and were due back by now.
    pub(crate) fn fail_overdue_away(&mut self, now: Instant) {
        let overdue: Vec<NodeId> =
            self.state.away_until.iter().filter(|(_, by)| now >= **by).map(|(node, _)| node.clone()).collect();
        for node in overdue {
            reachable!(sites::NOT_BACK);
            self.state.away_until.remove(&node);
            let Some(member) = self.shared.view.get(&node).map(|known| Arc::clone(&known.member)) else { continue };
            let silence = now.since(member.since);
            self.adopt(now, Claim { state: State::Failed, ..member.claim.clone() }, Some(&member));
            self.publish_with(now, &node, Some(Evidence { silence, ..Evidence::bare(Accusation::NotBack) }), false);
        }
    }
}
