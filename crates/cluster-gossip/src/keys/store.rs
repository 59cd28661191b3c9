//! The keys that a node holds, within its limit, and the versions below which it must not fall.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Life, NodeId};

use super::TOTAL_SIZE_MAX;
use super::member::MemberKeys;
use super::signed::Signed;
use super::wire::Offer;

/// The signed keys of this node and of the live members.
#[derive(Debug)]
pub(super) struct Store {
    own: NodeId,
    held: BTreeMap<NodeId, Signed>,
    /// Of the others' keys.
    size: usize,
    pub(super) size_max: usize,
    /// The last version shown of members whose keys were dropped. A member that was wrongly declared failed returns in
    /// the same life, and a neighbour that lags must not take it back in time.
    floors: BTreeMap<NodeId, (Life, u64)>,
    /// Other members whose keys changed since they were last polled.
    updated: BTreeSet<NodeId>,
}

impl Store {
    pub(super) fn new(own: NodeId) -> Self {
        let (held, floors, updated) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        Self { own, held, size: 0, size_max: TOTAL_SIZE_MAX, floors, updated }
    }

    pub(super) const fn own(&self) -> &NodeId {
        &self.own
    }

    pub(super) fn signed(&self, node: &NodeId) -> Option<&Signed> {
        self.held.get(node)
    }

    pub(super) fn keys(&self, node: &NodeId) -> Option<&MemberKeys> {
        self.held.get(node).map(|signed| &signed.draft.keys)
    }

    pub(super) fn offer(&self, node: &NodeId) -> Option<Offer> {
        self.signed(node).map(Signed::offer)
    }

    pub(super) fn set_hops(&mut self, node: &NodeId, hops: u8) {
        self.held.get_mut(node).into_iter().for_each(|signed| signed.hops = hops);
    }

    /// The version that is held; 0 if none is.
    pub(super) fn version(&self, node: &NodeId) -> u64 {
        self.keys(node).map_or(0, MemberKeys::version)
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.held.keys()
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    pub(super) fn floor(&self, node: &NodeId, life: Life) -> Option<u64> {
        self.floors.get(node).filter(|(of, _)| *of == life).map(|(_, version)| *version)
    }

    /// Whether an offer for a member's present life would be a step forward.
    pub(super) fn is_news(&self, node: &NodeId, offer: &Offer) -> bool {
        offer.version > self.version(node) && offer.version >= self.floor(node, offer.life).unwrap_or(0)
    }

    /// Whether there is room for a member's keys to have this size.
    pub(super) fn has_room(&self, node: &NodeId, size: usize) -> bool {
        let growth = size.saturating_sub(self.keys(node).map_or(0, MemberKeys::size));
        growth <= self.size_max.saturating_sub(self.size)
    }

    pub(super) fn insert(&mut self, node: &NodeId, signed: Signed) {
        let size = signed.draft.keys.size();
        let former = self.held.insert(node.clone(), signed);
        if *node != self.own {
            self.size = self.size + size - former.map_or(0, |former| former.draft.keys.size());
            self.updated.insert(node.clone());
        }
    }

    /// Drops another member's keys.
    pub(super) fn remove(&mut self, node: &NodeId) {
        if let Some(former) = self.held.remove(node) {
            self.size -= former.draft.keys.size();
            self.updated.insert(node.clone());
        }
    }

    pub(super) fn raise_floor(&mut self, node: &NodeId, life: Life, version: u64) {
        let version = version.max(self.floor(node, life).unwrap_or(0));
        self.floors.insert(node.clone(), (life, version));
        if self.floors.len() > MEMBERS_MAX {
            // The half that started first is the least likely to return.
            let mut lives: Vec<Life> = self.floors.values().map(|(life, _)| *life).collect();
            let median = *lives.select_nth_unstable(MEMBERS_MAX / 2).1;
            self.floors.retain(|_, (life, _)| *life > median);
        }
    }

    pub(super) fn poll_update(&mut self) -> Option<(NodeId, Option<MemberKeys>)> {
        let node = self.updated.pop_first()?;
        let keys = self.keys(&node).cloned();
        Some((node, keys))
    }
}
