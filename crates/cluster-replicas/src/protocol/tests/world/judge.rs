//! What no machine knows: all that was decided and acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use super::{KEYS, World, machine_of};
use crate::protocol::fence::Fence;
use crate::protocol::id::DiskId;
use crate::protocol::layout::{Access, Layout, Phase};
use crate::protocol::ring::{Ring, Slot};

#[derive(Default)]
pub(super) struct Judge {
    /// By version, from 1.
    pub(super) decided: Vec<Layout>,
    pub(super) acknowledged: [u128; KEYS],
    pub(super) writes_begun: [u32; KEYS],
    /// The highest version that each disk has ever saved.
    pub(super) saved: BTreeMap<DiskId, u64>,
    /// The first version that ended a change after the faults, with no lost disk in its ring.
    pub(super) healed: Option<u64>,
    /// The keys that were read, or written, under that version.
    pub(super) served: BTreeSet<(usize, bool)>,
    violation: Option<String>,
}

impl Judge {
    pub(super) fn newest(&self) -> Option<&Layout> {
        self.decided.last()
    }

    pub(super) fn verdict(&mut self) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    pub(super) fn has_recovered(&self) -> bool {
        self.served.len() == 2 * KEYS
    }

    pub(super) fn note_read(&mut self, layout: &Layout, missed: u128) {
        if missed != 0 {
            self.violation =
                Some(format!("a read under version {} ({}) misses a write", layout.version(), layout.phase()));
        }
    }

    /// Every disk may have come with data that no layout knows of.
    pub(super) fn note_deletion(&mut self, disk: DiskId) {
        if self.decided.len() < 2 || !self.decided.iter().any(|layout| layout.has(disk)) {
            self.violation = Some(format!("the disk {disk} deletes what may be the last copy"));
        }
    }
}

impl World {
    pub(super) fn note_decision(&mut self, layout: &Layout) {
        if let Some(earlier) = self.judge.decided.get(layout.version() as usize - 1) {
            if earlier != layout {
                self.judge.violation = Some(format!("two layouts have version {}", layout.version()));
            }
            return;
        }
        match (self.judge.newest().map(Layout::phase), layout.phase()) {
            (Some(Phase::Copying), Phase::Stable) => self.count("abandoned changes"),
            (Some(Phase::Switching), _) => {
                self.count("finished changes");
                if !self.is_faulty() && layout.stores().all(|store| self.exists(store.disk)) {
                    self.judge.healed.get_or_insert(layout.version());
                }
            }
            _ => {}
        }
        self.judge.decided.push(layout.clone());
    }

    /// Judges every read that a caller with a recent layout could complete at this moment.
    pub(super) fn judge_possible_reads(&mut self) {
        for layout in Vec::from_iter(self.judge.decided.iter().rev().take(4).cloned()) {
            for (key, hash) in self.hashes.into_iter().enumerate() {
                let route = layout.route(hash, Access::Read);
                let lacking = |(owner, _): &(&Slot, _)| {
                    let machine = &self.machines[machine_of(&owner.name)];
                    let (keeper, fence) = (&machine.process.as_ref()?.keeper, Fence::new(&layout, owner.disk, hash));
                    keeper.check_before(fence).and(keeper.check_after(fence)).ok()?;
                    Some(self.judge.acknowledged[key] & !machine.data[key])
                };
                let lacks = Vec::from_iter(route.targets.iter().filter_map(lacking));
                self.judge.note_read(&layout, common_to(route.needed[0], &lacks));
            }
        }
    }

    /// Whether every key keeps a quorum without this machine's disk. A new ring counts unless it can never be switched to.
    pub(super) fn may_lose(&self, machine: usize) -> bool {
        let (Some(first), Some(layout)) = (self.judge.decided.first(), self.judge.newest()) else { return false };
        let saved = |store: &Slot| self.judge.saved.get(&store.disk).copied().unwrap_or(0);
        let survives = |store: &Slot| self.exists(store.disk) && store.disk != self.machines[machine].file.disk;
        let may_announce = |store: &Slot| survives(store) || saved(store) >= layout.version();
        let is_cover = |ring: &Ring, includes: &dyn Fn(&Slot) -> bool| ring.is_cover(self.replicas, includes);
        let is_doomed = layout.phase() == Phase::Copying && !is_cover(layout.last_ring(), &may_announce);
        first.stores().all(|store| saved(store) > 0)
            && is_cover(layout.ring(), &survives)
            && (is_doomed || is_cover(layout.last_ring(), &survives))
    }
}

/// The bits that at least `count` of the values have.
fn common_to(count: usize, values: &[u128]) -> u128 {
    match values {
        _ if count == 0 => u128::MAX,
        [] => 0,
        [first, rest @ ..] => first & common_to(count - 1, rest) | common_to(count, rest),
    }
}
