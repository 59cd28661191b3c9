//! Decides which of the due messages to read next.
//!
//! Recent and overdue messages are read in turns, so one key's backlog does not stand before the timers of its shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::loaded::Loaded;
use super::proof::Known;
use crate::format::millis;
use crate::store::{Message, Position};

/// An older message is overdue. Those are looked for less often, because deleted rows may still fill that part of the
/// store's index.
const RECENT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Age {
    Recent,
    Overdue,
}

pub(super) struct Scans {
    recent: Lane,
    overdue: Lane,
    looks_back_at: Instant,
}

#[derive(Default)]
struct Lane {
    /// The shards that may have more messages, each once.
    scans: VecDeque<Scan>,
}

struct Scan {
    loaded: Arc<Loaded>,
    after: Position,
    /// It ends at the first message that is due after this.
    end: u64,
}

/// One read of the store.
pub(super) struct Page {
    age: Age,
    scans: BTreeMap<u32, Scan>,
    pub(super) until: u64,
}

impl Page {
    pub(super) fn after(&self) -> Vec<Position> {
        self.scans.values().map(|scan| scan.after.clone()).collect()
    }

    pub(super) fn known(&self) -> Vec<Known> {
        self.scans.values().map(|scan| scan.loaded.known()).collect()
    }

    /// The term in which a shard is read.
    pub(super) fn loaded(&self, shard: u32) -> Option<&Arc<Loaded>> {
        self.scans.get(&shard).map(|scan| &scan.loaded)
    }
}

impl Lane {
    fn begin(&mut self, shards: &[Arc<Loaded>], due: u64, end: u64) {
        self.scans.retain(|scan| !scan.loaded.stopping.is_cancelled());
        let scanned = BTreeSet::from_iter(self.scans.iter().map(|scan| scan.after.shard));
        for loaded in shards {
            if !scanned.contains(&loaded.index()) {
                let after = Position { shard: loaded.index(), due, ..Position::default() };
                self.scans.push_back(Scan { loaded: Arc::clone(loaded), after, end });
            }
        }
    }
}

impl Scans {
    pub(super) fn new() -> Self {
        Self { recent: Lane::default(), overdue: Lane::default(), looks_back_at: Instant::now() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.recent.scans.is_empty() && self.overdue.scans.is_empty()
    }

    /// Starts a scan of each shard that has none.
    pub(super) fn begin(&mut self, shards: &[Arc<Loaded>], now: u64) {
        let boundary = now.saturating_sub(millis(RECENT));
        let mut behind = Vec::new();
        for scan in &mut self.recent.scans {
            if scan.after.due < boundary {
                behind.push(Arc::clone(&scan.loaded));
                scan.after = Position { shard: scan.after.shard, due: boundary, ..Position::default() };
            }
        }
        self.recent.begin(shards, boundary, u64::MAX);
        if Instant::now() >= self.looks_back_at {
            self.looks_back_at = Instant::now() + RECENT;
            behind = shards.to_vec();
        }
        // It has an end, or steady traffic would hide what it has skipped.
        self.overdue.begin(&behind, 0, now);
    }

    pub(super) fn next_page(&mut self, age: Age, shards_max: usize, now: u64) -> Option<Page> {
        let until = match age {
            Age::Recent => now,
            Age::Overdue => now.saturating_sub(millis(RECENT)),
        };
        let waiting = &mut self.lane(age).scans;
        let count = shards_max.min(waiting.len());
        let scans = waiting.drain(..count).map(|scan| (scan.after.shard, scan)).collect();
        (count > 0).then_some(Page { age, scans, until })
    }

    /// Takes the page's messages, in order. The scan of a shard goes on if it has reached the limit.
    pub(super) fn end_page(&mut self, page: &Page, limit: usize, messages: &[Message]) {
        for of_shard in messages.chunk_by(|a, b| a.position.shard == b.position.shard) {
            if let Some(Message { position, .. }) = of_shard.get(limit - 1)
                && let Some(scan) = page.scans.get(&position.shard)
                && position.due <= scan.end
            {
                let next = Scan { loaded: Arc::clone(&scan.loaded), after: position.clone(), end: scan.end };
                self.lane(page.age).scans.push_back(next);
            }
        }
    }

    const fn lane(&mut self, age: Age) -> &mut Lane {
        match age {
            Age::Recent => &mut self.recent,
            Age::Overdue => &mut self.overdue,
        }
    }
}
