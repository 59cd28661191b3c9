//! What follows for probes when the neighbours change, or a link comes up.

use cluster_types::{Instant, NodeId};

use super::Prober;
use crate::swim::output::Output;
use crate::wire::DatagramKind;

impl Prober<'_> {
    /// Applies membership changes: other subjects, other links.
    pub(crate) fn settle_plan(&mut self, now: Instant) {
        if self.shared.plan.settle(now) {
            self.shared.outbox.emit(Output::LinksChanged);
            // A new subject may have an overdue heartbeat.
            self.shared.timers.heartbeats_due_at = now;
            // Members that only observe this node have no heartbeat to check.
            for node in self.shared.plan.neighbours().iter().filter(|node| self.shared.plan.spacing(node).is_none()) {
                if let Some(contact) = self.shared.view.contact_mut(node) {
                    contact.heartbeat = None;
                }
            }
            let neighbours = self.shared.plan.neighbours();
            self.shared.view.retain_contacts(|node| {
                neighbours.contains(node)
                    || self.shared.links.has(node)
                    || self.state.rounds.values().any(|round| round.target == *node)
            });
        }
    }

    /// A link has come up: sends the pings and ping-reqs that have waited for it.
    pub(crate) fn resume_probes(&mut self, now: Instant, node: &NodeId, has_missed_turn: bool) {
        for seq in self.state.rounds.take_waiting_pings(now, node) {
            self.gossip().send(now, node, DatagramKind::Ping, seq, None);
        }
        if has_missed_turn {
            // The answer says when the next turn is.
            self.ping(now, node);
        }
        for (seq, target) in self.state.rounds.take_waiting_ping_reqs(node) {
            self.gossip().send(now, node, DatagramKind::PingReq, seq, Some(&target));
        }
    }
}
