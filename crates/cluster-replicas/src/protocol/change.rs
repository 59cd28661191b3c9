//! What an operator asks for, and the ring that results from it.

use std::collections::BTreeMap;

use cluster_manager::NodeId;
use cluster_manager::membership::PlacementId;
use cluster_manager::types::Seed;
use serde::{Deserialize, Serialize};

use super::id::{DiskId, LayoutId};
use super::layout::{Access, Layout};
use super::ring::{Ring, Slot};

/// The share of the keys that move is then right to about one percentage point.
const SAMPLES: u32 = 4_096;

/// A store that is to join a ring. Later changes of its metadata do not affect the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewStore {
    /// The member, which must be up and have called [`Replicas::store`](crate::Replicas::store).
    pub name: NodeId,
    /// By default, the member's metadata `zone`.
    pub zone: Option<String>,
    /// By default, the member's metadata `place`. Without that, it gets a free place that is named after it.
    pub place: Option<String>,
    /// Its share of the keys, relative to the others: 1 to 1,000.
    pub weight: u32,
}

impl NewStore {
    /// A store of weight 1.
    #[must_use]
    pub const fn new(name: NodeId) -> Self {
        Self { name, zone: None, place: None, weight: 1 }
    }

    /// Sets the zone.
    #[must_use]
    pub fn with_zone(self, zone: impl Into<String>) -> Self {
        Self { zone: Some(zone.into()), ..self }
    }

    /// Sets the place.
    #[must_use]
    pub fn with_place(self, place: impl Into<String>) -> Self {
        Self { place: Some(place.into()), ..self }
    }

    /// Sets the weight.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }
}

impl From<NodeId> for NewStore {
    fn from(name: NodeId) -> Self {
        Self::new(name)
    }
}

/// What [`Replicas::create`](crate::Replicas::create) declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FirstLayout {
    /// There may be fewer than replicas.
    pub stores: Vec<NewStore>,
    /// How many owners each key gets. It can never be changed.
    pub replicas: u8,
    /// The [id](cluster_manager::Placement::id) that the ring's placement must have.
    pub expect: Option<PlacementId>,
}

impl FirstLayout {
    /// A layout of these stores.
    pub fn new(stores: impl IntoIterator<Item = impl Into<NewStore>>, replicas: u8) -> Self {
        Self { stores: stores.into_iter().map(Into::into).collect(), replicas, expect: None }
    }

    /// Refuses the layout unless it gives every key the owners that it has under this placement.
    #[must_use]
    pub fn expecting(self, id: PlacementId) -> Self {
        Self { expect: Some(id), ..self }
    }

    pub(crate) fn resolve(&self, id: LayoutId, candidates: &Candidates) -> Result<Layout, String> {
        let ring = Ring::try_from(extended(Vec::new(), &self.stores, candidates)?)?;
        let found = ring.placement_id();
        if let Some(expected) = self.expect.filter(|expected| *expected != found) {
            return Err(format!(
                "these stores have the placement {found}, not {expected}: check their names, places, zones and weights"
            ));
        }
        Layout::first(id, self.replicas, ring)
    }
}

/// A change of the ring. Its parts take effect in the order of these fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The stores that leave. They may be down.
    pub remove: Vec<NodeId>,
    /// Each store that leaves, with the one that inherits its place, zone and weight.
    pub replace: Vec<(NodeId, NodeId)>,
    /// The stores that join.
    pub add: Vec<NewStore>,
    /// New weights.
    pub weights: Vec<(NodeId, u32)>,
    /// New zones.
    pub zones: Vec<(NodeId, String)>,
}

impl Change {
    /// Changes nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a store.
    #[must_use]
    pub fn adding(mut self, store: impl Into<NewStore>) -> Self {
        self.add.push(store.into());
        self
    }

    /// Removes a store. If it is up, leave it running until the layout is stable.
    #[must_use]
    pub fn removing(mut self, store: NodeId) -> Self {
        self.remove.push(store);
        self
    }

    /// Gives exactly the keys of `old` to the present disk of `new`. For a store that has lost its disk, both are the same.
    #[must_use]
    pub fn replacing(mut self, old: NodeId, new: NodeId) -> Self {
        self.replace.push((old, new));
        self
    }

    /// Gives a store another weight.
    #[must_use]
    pub fn with_weight(mut self, store: NodeId, weight: u32) -> Self {
        self.weights.push((store, weight));
        self
    }

    /// Moves a store to another zone.
    #[must_use]
    pub fn with_zone(mut self, store: NodeId, zone: impl Into<String>) -> Self {
        self.zones.push((store, zone.into()));
        self
    }

    /// The stores whose disks the change needs to know.
    pub(crate) fn newcomers(&self) -> impl Iterator<Item = &NodeId> {
        self.add.iter().map(|store| &store.name).chain(self.replace.iter().map(|(_, new)| new))
    }

    /// The successor of a stable layout.
    pub(crate) fn resolve(&self, layout: &Layout, candidates: &Candidates) -> Result<Layout, String> {
        let mut stores = layout.ring().stores().to_vec();
        for name in &self.remove {
            stores.remove(position(&stores, name)?);
        }
        for (old, new) in &self.replace {
            let position = position(&stores, old)?;
            let disk = candidate(candidates, new)?.disk;
            if stores[position].disk == disk {
                return Err(format!("{old} still has its disk {disk}, so there is nothing to replace"));
            }
            stores[position].name = new.clone();
            stores[position].disk = disk;
        }
        let mut stores = extended(stores, &self.add, candidates)?;
        for (name, weight) in &self.weights {
            let position = position(&stores, name)?;
            stores[position].weight = *weight;
        }
        for (name, zone) in &self.zones {
            let position = position(&stores, name)?;
            stores[position].zone.clone_from(zone);
        }
        layout.copying_to(stores.try_into()?)
    }
}

/// What a [`Change`] would do to one version of the layout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Plan {
    /// The layout that it is for.
    pub id: LayoutId,
    /// The version that it is for.
    pub version: u64,
    /// The new ring.
    pub ring: Ring,
    /// The share of the keys that gain an owner, from 0 to 1. It is estimated from 4,096 keys.
    pub moved: f64,
}

impl Plan {
    pub(crate) fn of(copying: &Layout) -> Self {
        let gains_owner = |sample: &u32| {
            let route = copying.route(Seed::new(0).draw((*sample).into()), Access::Write);
            route.targets.iter().any(|(_, [is_old, _])| !is_old)
        };
        let moved = (0..SAMPLES).filter(gains_owner).count() as f64 / f64::from(SAMPLES);
        Self { id: copying.id(), version: copying.version() - 1, ring: copying.last_ring().clone(), moved }
    }
}

/// A store that is up, with its metadata.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) disk: DiskId,
    pub(crate) zone: Option<String>,
    pub(crate) place: Option<String>,
}

pub(crate) type Candidates = BTreeMap<NodeId, Candidate>;

fn candidate<'a>(candidates: &'a Candidates, name: &NodeId) -> Result<&'a Candidate, String> {
    candidates.get(name).ok_or_else(|| format!("{name} is not a store that is up"))
}

fn position(stores: &[Slot], name: &NodeId) -> Result<usize, String> {
    stores.iter().position(|store| store.name == *name).ok_or_else(|| {
        let names = Vec::from_iter(stores.iter().map(|store| store.name.as_str())).join(", ");
        format!("{name} is not in the layout: choose among {names}")
    })
}

fn extended(mut stores: Vec<Slot>, new: &[NewStore], candidates: &Candidates) -> Result<Vec<Slot>, String> {
    let mut unplaced = Vec::new();
    for NewStore { name, zone, place, weight } in new {
        let candidate = candidate(candidates, name)?;
        let zone = zone.clone().or_else(|| candidate.zone.clone()).unwrap_or_default();
        let slot = Slot { name: name.clone(), disk: candidate.disk, place: name.to_string(), zone, weight: *weight };
        match place.clone().or_else(|| candidate.place.clone()) {
            Some(place) => stores.push(Slot { place, ..slot }),
            None => unplaced.push(slot),
        }
    }
    // A replacement keeps the place that is named after its predecessor, even if that name returns.
    for mut slot in unplaced {
        let mut number = 1;
        while stores.iter().any(|store| store.place == slot.place) {
            number += 1;
            slot.place = format!("{}#{number}", slot.name);
        }
        stores.push(slot);
    }
    Ok(stores)
}
