//! The view and its changes, as a node would report them to its application.

use std::time::Duration;

use cluster_gossip::internal::ViewBatcher;
use cluster_gossip::{SharedNodeRegistry, ViewChange};
use cluster_types::{Claim, Instant, NodeId};

use super::EngineWorld;

impl EngineWorld {
    /// The members among which node `i` places keys, by name. Empty for a node without a registry.
    #[must_use]
    pub fn owners_of_keys(&self, i: usize) -> Vec<NodeId> {
        let table = self.nodes[i].registry.as_ref().map(SharedNodeRegistry::snapshot).unwrap_or_default();
        table.iter().filter(|member| member.state().keeps_its_place()).map(|member| member.node().clone()).collect()
    }

    /// What `Cluster::view_changes` makes of the events of node `i`, if its first view was `before`. That first view is
    /// left out.
    #[must_use]
    pub fn view_changes(&self, i: usize, before: &[Claim]) -> Vec<ViewChange> {
        let mut batcher = ViewBatcher::new(Duration::from_millis(100), Duration::from_secs(2));
        batcher.handle_snapshot(Instant::ORIGIN, before);
        let mut changes = Vec::new();
        for reported in self.trace.iter().filter(|reported| reported.by == i) {
            changes.extend(batcher.poll_change(reported.at));
            reported.kind.member().into_iter().for_each(|member| batcher.handle_claim(reported.at, &member.claim));
        }
        changes.extend(batcher.poll_change(self.now));
        changes.into_iter().skip(1).collect()
    }
}
