//! Reads from the stores' notices whether a phase has ended, and what it waits for.

use std::collections::{BTreeMap, BTreeSet};

use cluster_manager::NodeId;
use cluster_sites::planted;
use serde::{Deserialize, Serialize};

use super::id::{DiskId, LayoutId};
use super::layout::{Layout, Phase};
use super::notice::{Notice, Notices};
use super::ring::{Ring, Slot};

/// The layout and its stores, as one member sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// `None` until one is known.
    pub layout: Option<Layout>,
    /// Each disk that is in a ring or is announced, by name.
    pub stores: Vec<StoreStatus>,
    /// What keeps the present phase of a change from ending, in words.
    pub waiting_for: Vec<String>,
}

/// One disk of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreStatus {
    /// The store.
    pub name: NodeId,
    /// Its disk.
    pub disk: DiskId,
    /// Whether the disk is in [`Layout::ring`].
    pub in_ring: bool,
    /// Whether it is in [`Layout::next_ring`].
    pub in_next_ring: bool,
    /// Whether a live member announces it. Otherwise the remaining fields are empty.
    pub is_up: bool,
    /// The id of its layout.
    pub layout: Option<LayoutId>,
    /// The version that it enforces; 0 for none.
    pub version: u64,
    /// Whether it has copied its keys for the layout's present version.
    pub has_copied: bool,
    /// Whether it is deleting the keys that it does not own.
    pub is_deleting: bool,
    /// Whether its copy, its deletion or its layout file fails or hangs. Its health says why.
    pub is_failing: bool,
}

/// What a cover of one ring must have done before a phase ends.
#[derive(Debug, Clone, Copy)]
enum Duty {
    Copy,
    Enforce,
}

impl Duty {
    fn is_done(self, layout: &Layout, notices: &Notices, store: &Slot) -> bool {
        notices.of(layout, store).is_some_and(|notice| match self {
            Self::Copy if planted!(CountsEarlierCopy) => notice.copied > 0,
            Self::Copy => notice.copied == layout.version(),
            Self::Enforce => notice.version >= layout.version(),
        })
    }
}

fn open_duties<'a>(layout: &'a Layout, notices: &Notices) -> Vec<(&'a Ring, Duty)> {
    let (old, new) = (layout.ring(), layout.last_ring());
    let mut duties = match layout.phase() {
        Phase::Stable => vec![],
        Phase::Copying if planted!(SwitchesToSilentRing) => vec![(old, Duty::Copy)],
        // Switching cannot be abandoned, and the new ring decides its successor.
        Phase::Copying => vec![(old, Duty::Copy), (new, Duty::Enforce)],
        Phase::Switching if planted!(EndsSwitchingAtOnce) => vec![],
        Phase::Switching => vec![(old, Duty::Enforce)],
    };
    duties.retain(|(ring, duty)| !ring.is_cover(layout.replicas(), |store| duty.is_done(layout, notices, store)));
    duties
}

/// The next phase, if the present one has ended.
pub(crate) fn due_successor(layout: &Layout, notices: &Notices) -> Option<Layout> {
    layout.advanced().filter(|_| open_duties(layout, notices).is_empty())
}

/// The stores that are down or failing, if the phase cannot end without some of them.
pub(crate) fn obstacles(layout: &Layout, notices: &Notices) -> Vec<String> {
    let is_sound = |store: &Slot| notices.of(layout, store).is_some_and(|notice| !notice.is_failing);
    let duties = open_duties(layout, notices);
    let mut needed: Vec<&Slot> = Vec::new();
    for (ring, duty) in &duties {
        if !ring.is_cover(layout.replicas(), |store| is_sound(store) || duty.is_done(layout, notices, store)) {
            needed.extend(ring.stores());
        }
        if let Duty::Copy = duty {
            needed.extend(layout.last_ring().stores().iter().filter(|store| !ring.has(store.disk)));
        }
    }
    // While switching, the acceptors are in the new ring, which has no duty.
    let acceptors = layout.acceptors();
    let absent = Vec::from_iter(acceptors.iter().copied().filter(|store| notices.of(layout, store).is_none()));
    if layout.phase() != Phase::Stable && 2 * absent.len() >= acceptors.len() {
        needed.extend(absent);
    }
    let in_words = |store: &Slot| match (notices.of(layout, store), notices.0.get(&store.name)) {
        (Some(_), _) => format!("{} is stalled, and its health says why", store.name),
        (None, Some(other)) if other.disk != store.disk => format!("{} has lost the disk {}", store.name, store.disk),
        (None, Some(_)) => format!("{} has another layout", store.name),
        (None, None) => format!("{} is down", store.name),
    };
    let obstacles: BTreeSet<String> = needed.into_iter().filter(|store| !is_sound(store)).map(in_words).collect();
    obstacles.into_iter().collect()
}

impl Status {
    pub(crate) fn new(layout: Option<Layout>, notices: &Notices) -> Self {
        let declared = layout.iter().flat_map(Layout::stores).map(|store| ((&store.name, store.disk), None));
        let announced = notices.0.iter().map(|(name, notice)| ((name, notice.disk), Some(notice)));
        let mut disks: BTreeMap<(&NodeId, DiskId), Option<&Notice>> = declared.collect();
        disks.extend(announced);
        let status = |((name, disk), notice): ((&NodeId, DiskId), Option<&Notice>)| StoreStatus {
            name: name.clone(),
            disk,
            in_ring: layout.as_ref().is_some_and(|layout| layout.ring().has(disk)),
            in_next_ring: layout.as_ref().and_then(Layout::next_ring).is_some_and(|ring| ring.has(disk)),
            is_up: notice.is_some(),
            layout: notice.and_then(|notice| notice.id),
            version: notice.map_or(0, |notice| notice.version),
            has_copied: notice.zip(layout.as_ref()).is_some_and(|(notice, layout)| notice.copied == layout.version()),
            is_deleting: notice.is_some_and(|notice| notice.is_deleting),
            is_failing: notice.is_some_and(|notice| notice.is_failing),
        };
        let stores = disks.into_iter().map(status).collect();
        let waiting_for = layout.as_ref().map(|layout| waiting_for(layout, notices)).unwrap_or_default();
        Self { layout, stores, waiting_for }
    }
}

fn waiting_for(layout: &Layout, notices: &Notices) -> Vec<String> {
    let in_words = |(ring, duty): (&Ring, Duty)| {
        let late = ring.stores().iter().filter(|store| !duty.is_done(layout, notices, store));
        let names = Vec::from_iter(late.map(|store| store.name.as_str())).join(", ");
        match duty {
            Duty::Copy => format!("more of these stores must copy their keys: {names}"),
            Duty::Enforce => format!("more of these stores must save version {}: {names}", layout.version()),
        }
    };
    open_duties(layout, notices).into_iter().map(in_words).chain(obstacles(layout, notices)).collect()
}
