//! Every change of a node's member list, whether or not it is an event.
//!
//! The registry publishes no event about the node itself, nor about a member that was already down when the node first
//! heard of it, nor when the metadata of a member that is down arrives. Whoever follows the list needs those too.

use std::sync::Arc;

use cluster_gossip::internal::RegistryInternals;
use cluster_gossip::{MemberTable, SharedNodeRegistry};
use cluster_types::{Delivery, EventKind, Member, NodeId, Subscription};

use super::Events;

#[derive(Debug)]
pub(crate) enum MemberChange {
    /// All members: at first, and after the reader has fallen behind.
    All(MemberTable),
    /// The new record of one member.
    One(Arc<Member>),
    Forgotten(NodeId),
}

#[derive(Debug)]
pub(crate) struct MemberChanges {
    registry: SharedNodeRegistry,
    silent: Subscription<(), NodeId>,
    events: Events,
}

impl MemberChanges {
    pub(crate) fn new(registry: SharedNodeRegistry) -> Self {
        // In this order, no change falls between the snapshot and the silent changes.
        let silent = registry.silent_changes();
        Self { silent, events: registry.subscribe(), registry }
    }

    /// The next change; `None` once the node has ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<MemberChange> {
        loop {
            // Events go first, because a silent change is read from the present table, which is ahead of them.
            let change = tokio::select! {
                biased;
                delivery = self.events.recv() => match delivery? {
                    Delivery::Snapshot { state, .. } => Some(MemberChange::All(state)),
                    Delivery::Event { event, .. } => change_in(&event.kind),
                    // A snapshot follows.
                    Delivery::Lagged { .. } => None,
                },
                Some(delivery) = self.silent.recv() => match delivery {
                    Delivery::Snapshot { .. } => None,
                    Delivery::Event { event: node, .. } => silent_change(&self.registry, &node),
                    Delivery::Lagged { .. } => {
                        *self = Self::new(self.registry.clone());
                        None
                    }
                },
            };
            if change.is_some() {
                return change;
            }
        }
    }
}

/// What has become of a member whose record has changed without an event. If it has come back since, an event says so.
fn silent_change(registry: &SharedNodeRegistry, node: &NodeId) -> Option<MemberChange> {
    let members = registry.snapshot();
    let Some(member) = members.member(node.as_str()) else { return Some(MemberChange::Forgotten(node.clone())) };
    // A node that leaves stays in its own watches.
    let is_silent = member.state().is_live() == registry.is_own(node);
    is_silent.then(|| MemberChange::One(Arc::clone(member)))
}

fn change_in(kind: &EventKind) -> Option<MemberChange> {
    match kind {
        EventKind::Joined(member)
        | EventKind::Alive(member)
        | EventKind::Suspected(member, _)
        | EventKind::Failed(member, _)
        | EventKind::Away(member)
        | EventKind::Left(member)
        | EventKind::Updated(member) => Some(MemberChange::One(Arc::clone(member))),
        EventKind::Reaped(member) => Some(MemberChange::Forgotten(member.node().clone())),
        _ => None,
    }
}
