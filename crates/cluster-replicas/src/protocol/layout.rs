//! A layout: one version of the declared stores, whom a request must reach under it, and what may follow it.

use std::fmt;

use cluster_manager::Placement;
use cluster_manager::internal::PlacementInternals;
use cluster_sites::planted;
use serde::{Deserialize, Serialize};

use super::id::{DiskId, LayoutId};
use super::ring::{Ring, Slot};

/// Leaves room for every successor.
const VERSION_MAX: u64 = u64::MAX / 2;

/// How far a change has come. Each phase is a new version of the layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// There is one ring, and stores delete the keys that they do not own.
    Stable,
    /// The old ring serves reads, and copies its keys to the new one. Writes go to both. The change can be abandoned.
    Copying,
    /// The new ring serves reads. Writes still go to both, until the old ring refuses outdated readers.
    Switching,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Stable => "stable",
            Self::Copying => "copying",
            Self::Switching => "switching",
        })
    }
}

/// The declared stores of replicated data, at one version. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct Layout {
    id: LayoutId,
    version: u64,
    replicas: u8,
    phase: Phase,
    ring: Ring,
    next_ring: Option<Ring>,
}

/// An unknown field could change what the others mean.
#[derive(Deserialize)]
#[serde(rename = "Layout", deny_unknown_fields)]
struct Unchecked {
    id: LayoutId,
    version: u64,
    replicas: u8,
    phase: Phase,
    ring: Ring,
    next_ring: Option<Ring>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// The disks that get a request, and how many of them must confirm it in each of up to two rings.
#[derive(Debug)]
pub(crate) struct Route<'a> {
    /// Each disk once, with the rings in which it counts.
    pub(crate) targets: Vec<(&'a Slot, [bool; 2])>,
    pub(crate) needed: [usize; 2],
}

impl Layout {
    /// The id that all its versions share.
    #[must_use]
    pub const fn id(&self) -> LayoutId {
        self.id
    }

    /// It is 1 at first, and grows by one with each phase.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// How many owners a key has, if the ring has that many stores.
    #[must_use]
    pub const fn replicas(&self) -> u8 {
        self.replicas
    }

    /// How far a change has come.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The ring. During a change, this is the old one.
    #[must_use]
    pub const fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The new ring, during a change.
    #[must_use]
    pub const fn next_ring(&self) -> Option<&Ring> {
        self.next_ring.as_ref()
    }

    /// The stores from which a key is read.
    #[must_use]
    pub fn owners(&self, key: impl AsRef<[u8]>) -> Vec<&Slot> {
        self.read_ring().owners(Placement::hash(key.as_ref()), self.replicas).collect()
    }

    /// The ring that remains if a change finishes.
    pub(crate) fn last_ring(&self) -> &Ring {
        self.next_ring().unwrap_or(&self.ring)
    }

    fn read_ring(&self) -> &Ring {
        if self.phase == Phase::Switching { self.last_ring() } else { &self.ring }
    }

    /// The stores of both rings. One that is in both comes twice.
    pub(crate) fn stores(&self) -> impl Iterator<Item = &Slot> {
        self.ring.stores().iter().chain(self.next_ring().into_iter().flat_map(Ring::stores))
    }

    pub(crate) fn has(&self, disk: DiskId) -> bool {
        self.stores().any(|store| store.disk == disk)
    }

    /// Whether someone who has `known` adopts this one.
    pub(crate) fn supersedes(&self, known: Option<&Self>) -> bool {
        let is_same = |known: &Self| known.id == self.id || planted!(AdoptsAnotherId);
        known.is_none_or(|known| is_same(known) && known.version < self.version)
    }

    pub(crate) fn route(&self, hash: u64, access: Access) -> Route<'_> {
        let (old, new) = (&self.ring, self.last_ring());
        let (first, second) = match (self.phase, access) {
            (Phase::Copying, Access::Read) if planted!(ReadsNewRingWhileCopying) => (new, None),
            (Phase::Copying, _) if planted!(WritesOneRingWhileCopying) => (old, None),
            (Phase::Switching, _) if planted!(WritesOneRingWhileSwitching) => (new, None),
            (_, Access::Read) => (self.read_ring(), None),
            (_, Access::Write) => (old, self.next_ring()),
        };
        let mut targets: Vec<_> = first.owners(hash, self.replicas).map(|owner| (owner, [true, false])).collect();
        let Some(second) = second else { return Route { targets, needed: [first.quorum(self.replicas), 0] } };
        for owner in second.owners(hash, self.replicas) {
            match targets.iter_mut().find(|(target, _)| target.disk == owner.disk) {
                Some((_, counts_in)) => counts_in[1] = true,
                None => targets.push((owner, [false, true])),
            }
        }
        Route { targets, needed: [first, second].map(|ring| ring.quorum(self.replicas)) }
    }

    /// The disks that own a key in the new ring, but not in the old one. Empty unless `source` owns it in the old one.
    pub(crate) fn copy_targets(&self, source: DiskId, hash: u64) -> Vec<&Slot> {
        let old: Vec<DiskId> = self.ring.owners(hash, self.replicas).map(|owner| owner.disk).collect();
        if !old.contains(&source) {
            return Vec::new();
        }
        let gaining = self.last_ring().owners(hash, self.replicas).filter(|owner| !old.contains(&owner.disk));
        gaining.take(if planted!(CopiesToOneDisk) { 1 } else { usize::MAX }).collect()
    }

    /// The disks that decide the successor. Every cover includes a majority of them.
    pub(crate) fn acceptors(&self) -> Vec<&Slot> {
        self.owners([])
    }

    pub(crate) fn first(id: LayoutId, replicas: u8, ring: Ring) -> Result<Self, String> {
        Unchecked { id, version: 1, replicas, phase: Phase::Stable, ring, next_ring: None }.try_into()
    }

    /// The successor of a stable layout.
    pub(crate) fn copying_to(&self, next_ring: Ring) -> Result<Self, String> {
        assert_eq!(self.phase, Phase::Stable);
        if next_ring == self.ring {
            return Err("the change leaves the ring as it is".to_owned());
        }
        self.successor(Phase::Copying, &self.ring, Some(&next_ring)).checked()
    }

    /// The successor of a layout that is copying, if its change is given up.
    pub(crate) fn abandoned(&self) -> Self {
        assert_eq!(self.phase, Phase::Copying);
        self.successor(Phase::Stable, &self.ring, None)
    }

    /// The next phase of a change.
    pub(crate) fn advanced(&self) -> Option<Self> {
        match self.phase {
            Phase::Stable => None,
            Phase::Copying => Some(self.successor(Phase::Switching, &self.ring, self.next_ring())),
            Phase::Switching => Some(self.successor(Phase::Stable, self.last_ring(), None)),
        }
    }

    fn successor(&self, phase: Phase, ring: &Ring, next_ring: Option<&Ring>) -> Self {
        Self { version: self.version + 1, phase, ring: ring.clone(), next_ring: next_ring.cloned(), ..*self }
    }

    fn checked(self) -> Result<Self, String> {
        if self.replicas == 0 {
            return Err("a layout needs at least one replica".to_owned());
        }
        if !(1..=VERSION_MAX).contains(&self.version) {
            return Err(format!("{} is not a version of a layout", self.version));
        }
        if (self.phase == Phase::Stable) != self.next_ring.is_none() {
            return Err("a layout has a second ring during a change, and only then".to_owned());
        }
        let [before, after] = [&self.ring, self.last_ring()].map(|ring| ring.owner_count(self.replicas));
        if after < before && !planted!(LetsOwnersFall) {
            return Err(format!("a key's owners would fall from {before} to {after}: keep at least {before} stores"));
        }
        for old in self.ring.stores() {
            if self.last_ring().stores().iter().any(|new| new.disk == old.disk && new.name != old.name) {
                return Err(format!("the disk {} belongs to {}, and cannot take another name", old.disk, old.name));
            }
        }
        Ok(self)
    }
}

impl TryFrom<Unchecked> for Layout {
    type Error = String;

    fn try_from(Unchecked { id, version, replicas, phase, ring, next_ring }: Unchecked) -> Result<Self, String> {
        Self { id, version, replicas, phase, ring, next_ring }.checked()
    }
}
