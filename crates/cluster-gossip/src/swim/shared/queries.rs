//! Questions that several layers ask, and whose answers take several of the shared parts.

use cluster_types::{Instant, NodeId, State};

use super::Shared;
use crate::swim::known::clocks::ClockOffset;
use crate::swim::known::isolation::IsolationLevel;

/// How many linked members a node talks to, unless it has more neighbours: twice as many as it usually has.
const GOSSIP_PEERS_MAX: usize = 40;

impl Shared {
    /// The linked members that this node talks to unasked. A seed has a link to every node that it let in: it can neither
    /// talk to them all, nor take a share of the traffic of each.
    pub(crate) fn gossip_peers(&self) -> Vec<NodeId> {
        let mut live = self.links.live(&self.view);
        if live.len() > GOSSIP_PEERS_MAX {
            live.sort_by_key(|node| (!self.plan.is_neighbour(node), self.view.is_suspect(node)));
            live.truncate(live.partition_point(|node| self.plan.is_neighbour(node)).max(GOSSIP_PEERS_MAX));
        }
        if let Some(seed) = self.surge.busy_seed().filter(|seed| !self.plan.is_neighbour(seed))
            && live.iter().any(|node| node != seed && !self.view.is_suspect(node))
        {
            live.retain(|node| node != seed);
        }
        live
    }

    /// Whether this node is learning its cluster, or has listed this peer as alive for less than a failure timeout. Its
    /// first list may have come from a node that had only just started too.
    pub(crate) fn has_just_met(&self, now: Instant, peer: &NodeId) -> bool {
        let is_old = |since| now.since(since) >= self.config.budget.total();
        !self.first_view.is_whole() || !self.view.get(peer).is_some_and(|known| is_old(known.member.since))
    }

    /// The members that are down, and of which this node lacks the metadata or the proof.
    /// They include unproven suspects, which would otherwise lose their keys for a moment at their verdict.
    pub(crate) fn incomplete_down_members(&self) -> impl Iterator<Item = &NodeId> {
        let lacks_metadata = |node| self.view.get(node).is_some_and(|known| !known.member.metadata_arrived);
        let down = self.view.gone().keys().filter(move |node| lacks_metadata(node) || self.unproven.has(node));
        down.chain(self.view.suspects().iter().filter(|node| self.unproven.has(node)))
    }

    /// Whether this node has lost contact with all others.
    pub(crate) fn is_isolated(&self, now: Instant) -> bool {
        match self.view.live() {
            0 => self.quorum.has_lost_contact(&self.view),
            _ => self.isolation.level(now) == IsolationLevel::Isolated,
        }
    }

    /// Whether it is isolated, or has yet to check a verdict that it reached alone.
    pub(crate) fn is_out_of_touch(&self, now: Instant) -> bool {
        let is_failed = |node| self.view.claim(node).is_some_and(|claim| claim.state == State::Failed);
        self.is_isolated(now) || (self.view.live() > 0 && self.isolation.unshared().any(is_failed))
    }

    /// The median offset from the clocks of this node's subjects, if most of them differ notably.
    pub(crate) fn clock_offset(&self) -> Option<ClockOffset> {
        let subjects = self.plan.neighbours().into_iter().filter(|node| self.plan.spacing(node).is_some());
        let theirs = subjects.filter_map(|node| self.wall_clock.seconds_ahead(self.view.contact(&node)?));
        let ahead: Vec<i64> = theirs.map(i64::saturating_neg).collect();
        let mut notable: Vec<ClockOffset> = ahead.iter().copied().filter_map(ClockOffset::if_notable).collect();
        notable.sort_unstable();
        (notable.len() * 2 > ahead.len()).then(|| notable[notable.len() / 2])
    }
}
