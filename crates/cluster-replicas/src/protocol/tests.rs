//! The core under seeded schedules and scripts. Each rule has a planted bug, which one of them must notice.
#![expect(clippy::print_stderr, reason = "it reports its figures")]

mod files;
mod rings;
mod scripts;
mod world;

use std::collections::BTreeMap;

use cluster_manager::NodeId;
use cluster_sites::internal::Bug;
use outside_tools::sized;

use super::id::{DiskId, LayoutId};
use super::layout::Layout;
use super::ring::{Ring, Slot};
use world::World;

fn name(number: usize) -> NodeId {
    format!("s{number}").parse().unwrap()
}

/// The store with this number, whose disk has the same.
fn slot(number: usize) -> Slot {
    let disk = DiskId::new(number as u64);
    Slot { name: name(number), disk, place: name(number).to_string(), zone: String::new(), weight: 1 }
}

fn ring(numbers: &[usize]) -> Ring {
    Vec::from_iter(numbers.iter().copied().map(slot)).try_into().unwrap()
}

fn first(numbers: &[usize]) -> Layout {
    Layout::first(LayoutId::new(7), 3, ring(numbers)).unwrap()
}

fn with_bug<T>(bug: Bug, run: impl FnOnce() -> T) -> T {
    let _planted = bug.plant();
    run()
}

/// `LAYOUT_SEEDS=5000..7000` runs others.
fn seeds(usual: u64) -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("LAYOUT_SEEDS") else { return 0..usual };
    let (from, to) = text.split_once("..").expect("LAYOUT_SEEDS is FROM..TO");
    from.parse().unwrap()..to.parse().unwrap()
}

#[test]
fn no_schedule_loses_a_write_and_every_change_finishes() {
    let mut totals = BTreeMap::new();
    for seed in seeds(sized(10, 2_000)) {
        let counts = World::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        for (what, count) in counts {
            *totals.entry(what).or_insert(0) += count;
        }
    }
    for what in ["reads", "writes", "copies", "finished changes", "abandoned changes", "crashes", "lost disks"] {
        assert!(totals.contains_key(what), "no seed had {what}: {totals:?}");
    }
    eprintln!("{totals:?}");
}

/// With what the judge must say of each.
const FOUND_BY_SCHEDULES: &[(Bug, &str)] = &[
    (Bug::IgnoresDisk, "misses a write"),
    (Bug::SkipsCheckAfter, "misses a write"),
    (Bug::UsesUnsavedLayout, "misses a write"),
    (Bug::ForgetsVote, "two layouts"),
    (Bug::ReadsNewRingWhileCopying, "misses a write"),
    (Bug::WritesOneRingWhileCopying, "misses a write"),
    (Bug::WritesOneRingWhileSwitching, "misses a write"),
    (Bug::TakesMajorityForCover, "misses a write"),
    (Bug::CopiesToOneDisk, "misses a write"),
    (Bug::CountsEarlierCopy, "misses a write"),
    (Bug::DeletesDuringChange, "misses a write"),
    (Bug::ServesKeysBeingDeleted, "misses a write"),
    (Bug::IgnoresHighestVote, "two layouts"),
    (Bug::BreaksPromise, "two layouts"),
    (Bug::CreatesByMajority, "two layouts"),
    (Bug::VotesOnlyOnce, "no change finishes"),
    (Bug::NeverAbandons, "no change finishes"),
    (Bug::FirstLayoutDeletes, "the last copy"),
    (Bug::StrangerDeletes, "the last copy"),
];

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_schedules_notice_each_planted_bug() {
    let is_noticed = |(bug, verdict): &&(Bug, &str)| {
        let notices = |seed: &u64| World::run(*seed).is_err_and(|violation| violation.contains(verdict));
        let seed = with_bug(*bug, || (0..150).find(notices));
        eprintln!("{bug:?}: seed {seed:?}");
        seed.is_some()
    };
    let unnoticed = Vec::from_iter(FOUND_BY_SCHEDULES.iter().filter(|bug| !is_noticed(bug)));
    assert!(unnoticed.is_empty(), "{unnoticed:?}");
}
