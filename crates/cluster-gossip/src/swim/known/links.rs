//! The control links of this node, and the members that it could not dial.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::{Claim, Life, NodeId, Rng};

use super::view::View;
use crate::swim::output::PeerInfo;

#[derive(Debug, Default)]
pub(crate) struct Links {
    up: BTreeMap<NodeId, PeerInfo>,
    /// Members that could not be dialled and have had no link since.
    unreachable: BTreeSet<NodeId>,
}

impl Links {
    pub(crate) fn insert(&mut self, peer: PeerInfo) {
        self.unreachable.remove(&peer.node);
        self.up.insert(peer.node.clone(), peer);
    }

    /// Removes the link to this process of a node. Returns whether there was one.
    pub(crate) fn remove(&mut self, node: &NodeId, life: Life) -> bool {
        self.life_of(node) == Some(life) && self.up.remove(node).is_some()
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<&PeerInfo> {
        self.up.get(node)
    }

    pub(crate) fn has(&self, node: &NodeId) -> bool {
        self.up.contains_key(node)
    }

    /// The process at the other end of the link to a node.
    pub(crate) fn life_of(&self, node: &NodeId) -> Option<Life> {
        self.up.get(node).map(|peer| peer.life)
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = &PeerInfo> {
        self.up.values()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.up.is_empty()
    }

    /// Whether a peer speaks about itself, over its own link.
    pub(crate) fn is_from_subject(&self, from: &NodeId, claim: &Claim) -> bool {
        *from == claim.node && self.life_of(from) == Some(claim.life)
    }

    /// The live members that this node is linked to.
    pub(crate) fn live(&self, view: &View) -> Vec<NodeId> {
        self.up.keys().filter(|node| view.is_live(node)).cloned().collect()
    }

    pub(crate) fn is_unreachable(&self, node: &NodeId) -> bool {
        self.unreachable.contains(node)
    }

    pub(crate) fn note_failed_dial(&mut self, node: &NodeId) {
        self.unreachable.insert(node.clone());
    }

    pub(crate) fn forget_failed_dial(&mut self, node: &NodeId) {
        self.unreachable.remove(node);
    }

    pub(crate) fn forget_failed_dials(&mut self) {
        self.unreachable.clear();
    }
}

/// One of these nodes, at random.
pub(crate) fn any_of(nodes: &[NodeId], draws: &mut Rng) -> Option<NodeId> {
    nodes.get(draws.below(nodes.len() as u64) as usize).cloned()
}
