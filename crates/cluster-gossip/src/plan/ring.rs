//! One hash ring: members in an order that is the same on every node.

use cluster_types::{NodeId, Seed};

use crate::slots::{Named, Slots, make_room};

/// What a ring needs to know about a member.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) node: NodeId,
    /// The same on every node of the cluster. It determines the member's position on each ring.
    pub(super) hash: u64,
    /// A hash of the zone's name; 0 if the member names none.
    pub(super) zone: u64,
    /// Whether the member is suspected.
    pub(super) impaired: bool,
}

impl Named for Place {
    fn name(&self) -> &NodeId {
        &self.node
    }
}

/// The slots of the members, in ring order.
#[derive(Debug, Clone)]
pub(super) struct Ring {
    seed: Seed,
    order: Vec<u32>,
}

impl Ring {
    pub(super) const fn new(seed: Seed) -> Self {
        Self { seed, order: Vec::new() }
    }

    /// The position of a node, or the position it would have. The name breaks ties.
    fn seek(&self, members: &Slots<Place>, (node, hash): (&NodeId, u64)) -> Result<usize, usize> {
        let sought = (self.seed.draw(hash), node);
        self.order.binary_search_by(|slot| match members.at(*slot) {
            Some(place) => (self.seed.draw(place.hash), &place.node).cmp(&sought),
            None => std::cmp::Ordering::Less,
        })
    }

    /// Adds a member that is not on the ring yet.
    pub(super) fn insert(&mut self, members: &Slots<Place>, slot: u32) {
        let Some(place) = members.at(slot) else { return };
        let at = self.seek(members, (&place.node, place.hash)).unwrap_or_else(|at| at);
        make_room(&mut self.order);
        self.order.insert(at, slot);
    }

    /// Removes a member, which must still be in `members`.
    pub(super) fn remove(&mut self, members: &Slots<Place>, place: &Place) {
        if let Ok(at) = self.seek(members, (&place.node, place.hash)) {
            self.order.remove(at);
        }
    }

    /// All slots, in ring order.
    pub(super) fn all(&self) -> &[u32] {
        &self.order
    }

    /// All slots, once round the ring from the one after a node. The node itself comes last, if it is on the ring.
    pub(super) fn behind<'a>(
        &'a self,
        members: &Slots<Place>,
        node: (&NodeId, u64),
    ) -> impl Iterator<Item = u32> + use<'a> {
        let start = match self.seek(members, node) {
            Ok(at) => at + 1,
            Err(at) => at,
        };
        let (before, behind) = self.order.split_at(start.min(self.order.len()));
        behind.iter().chain(before).copied()
    }

    /// All slots, once round the ring backwards from the one before a member. The member itself comes last.
    pub(super) fn before<'a>(&'a self, members: &Slots<Place>, place: &Place) -> impl Iterator<Item = u32> + use<'a> {
        let at = self.seek(members, (&place.node, place.hash)).unwrap_or_else(|at| at);
        let (before, behind) = self.order.split_at(at);
        before.iter().rev().chain(behind.iter().rev()).copied()
    }
}

/// The empty rings of a cluster.
pub(super) fn rings_of(cluster: Seed, count: usize) -> Vec<Ring> {
    (0..count as u64).map(|r| Ring::new(cluster.derive("ring", r))).collect()
}
