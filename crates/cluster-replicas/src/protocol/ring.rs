//! A ring: the stores among which keys are placed, and which sets of them have a quorum of every key.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_manager::internal::PlacementInternals;
use cluster_manager::membership::PlacementId;
use cluster_manager::{NodeId, Placement};
use cluster_sites::planted;
use serde::{Deserialize, Serialize, Serializer};

use super::id::DiskId;

/// Every request draws as many numbers as the sum of the weights.
const WEIGHT_MAX: u32 = 1_000;

/// With the longest places and zones, the four rings of a proposal then stay below 1 MiB.
const STORES_MAX: usize = 512;
const TEXT_LEN_MAX: usize = 128;

/// One store in a ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Slot {
    /// The member to which requests go.
    pub name: NodeId,
    /// The disk that must answer them.
    pub disk: DiskId,
    /// Decides which keys it gets. A replacement inherits it.
    pub place: String,
    /// A key's owners are in different zones as far as there are enough. Empty for none.
    pub zone: String,
    /// Its share of the keys, relative to the others: 1 to 1,000.
    pub weight: u32,
}

/// Up to 512 stores, whose names, disks and places are unique. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<Slot>")]
pub struct Ring {
    stores: Arc<[Slot]>,
    /// Has the stores in the same order.
    placement: Arc<Placement>,
}

impl Ring {
    /// The stores, by name.
    #[must_use]
    pub fn stores(&self) -> &[Slot] {
        &self.stores
    }

    /// The id of the [`Placement`] that gives every key the same owners.
    #[must_use]
    pub fn placement_id(&self) -> PlacementId {
        self.placement.id()
    }

    pub(crate) fn has(&self, disk: DiskId) -> bool {
        self.stores.iter().any(|store| store.disk == disk)
    }

    pub(crate) fn named(&self, name: &NodeId) -> Option<&Slot> {
        self.stores.iter().find(|store| store.name == *name)
    }

    pub(crate) fn owners(&self, hash: u64, replicas: u8) -> impl ExactSizeIterator<Item = &Slot> {
        self.placement.owners_of_hash(hash, replicas.into()).into_iter().map(|position| &self.stores[position])
    }

    pub(crate) fn owner_count(&self, replicas: u8) -> usize {
        self.stores.len().min(replicas.into())
    }

    pub(crate) fn quorum(&self, replicas: u8) -> usize {
        self.owner_count(replicas) / 2 + 1
    }

    /// Whether these stores include a quorum of every possible key's owners. The worst key ranks all others first.
    pub(crate) fn is_cover(&self, replicas: u8, includes: impl Fn(&Slot) -> bool) -> bool {
        let included: Vec<bool> = self.stores.iter().map(includes).collect();
        if planted!(TakesMajorityForCover) {
            return 2 * included.iter().filter(|is_in| **is_in).count() > included.len();
        }
        let worst = self.placement.owners_by_draw(|position| u64::from(!included[position]), replicas.into());
        worst.into_iter().filter(|position| included[*position]).count() >= self.quorum(replicas)
    }
}

impl TryFrom<Vec<Slot>> for Ring {
    type Error = String;

    fn try_from(mut stores: Vec<Slot>) -> Result<Self, String> {
        if !(1..=STORES_MAX).contains(&stores.len()) {
            return Err(format!("a layout needs 1 to {STORES_MAX} stores, but this one has {}", stores.len()));
        }
        stores.sort_by(|one, other| one.name.cmp(&other.name));
        stores.iter().try_for_each(check)?;
        if let Some(store) = repeated(&stores, |store| &store.name) {
            return Err(format!(
                "{} would be in the layout twice: name it once, or replace it to give it a new disk",
                store.name
            ));
        }
        if let Some(Slot { name, disk, .. }) = repeated(&stores, |store| &store.disk) {
            return Err(format!("{name} shares the disk {disk} with another store: never copy a layout file"));
        }
        if let Some(Slot { name, place, .. }) = repeated(&stores, |store| &store.place) {
            return Err(format!("{name} shares the place {place:?} with another store: give it its own"));
        }
        let seat = |store: &Slot| (store.place.clone(), (store.name.clone(), store.zone.clone(), store.weight));
        let placement = Arc::new(stores.iter().map(seat).collect());
        Ok(Self { stores: stores.into(), placement })
    }
}

impl Serialize for Ring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stores().serialize(serializer)
    }
}

fn check(Slot { name, place, zone, weight, .. }: &Slot) -> Result<(), String> {
    if !(1..=WEIGHT_MAX).contains(weight) {
        return Err(format!("{name} has the weight {weight}: give it one from 1 to {WEIGHT_MAX}"));
    }
    let is_unfit = |text: &str| text.len() > TEXT_LEN_MAX || text.contains(char::is_control);
    if is_unfit(place) || is_unfit(zone) {
        return Err(format!("the place and the zone of {name} may each have {TEXT_LEN_MAX} bytes of printable text"));
    }
    Ok(())
}

/// The first store that has the same value as an earlier one.
fn repeated<T: Ord>(stores: &[Slot], value: impl Fn(&Slot) -> &T) -> Option<&Slot> {
    let mut seen = BTreeSet::new();
    stores.iter().find(|store| !seen.insert(value(store)))
}
