//! Decides which of the due messages to read next.
//!
//! Recent and overdue messages are read in turns, so one key's backlog does not stand before the timers of its shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::loaded::Loaded;
use crate::format::millis;
use crate::store::{Message, Position};

/// An older message is overdue. Those are looked for less often, because deleted rows may still fill that part of the
/// store's index.
const RECENT: Duration = Duration::from_secs(1);

pub(super) struct Scans {
    recent: Lane,
    overdue: Lane,
    reads_overdue: bool,
    looks_back_at: Instant,
}

#[derive(Default)]
struct Lane {
    /// The shards that may have more messages, each once.
    scans: VecDeque<Scan>,
    /// Of its last page.
    oldest: Option<Message>,
}

struct Scan {
    loaded: Arc<Loaded>,
    after: Position,
}

/// One read of the store.
pub(super) struct Page {
    pub(super) shards: BTreeMap<u32, Arc<Loaded>>,
    pub(super) after: Vec<Position>,
    pub(super) until: u64,
    /// For each shard.
    pub(super) limit: usize,
}

impl Lane {
    fn begin(&mut self, shards: &[Arc<Loaded>], due: u64) {
        self.scans.retain(|scan| !scan.loaded.stopping.is_cancelled());
        let scanned = BTreeSet::from_iter(self.scans.iter().map(|scan| scan.after.shard));
        for loaded in shards {
            if !scanned.contains(&loaded.index()) {
                let after = Position { shard: loaded.index(), due, ..Position::default() };
                self.scans.push_back(Scan { loaded: Arc::clone(loaded), after });
            }
        }
    }
}

impl Scans {
    pub(super) fn new() -> Self {
        Self { recent: Lane::default(), overdue: Lane::default(), reads_overdue: false, looks_back_at: Instant::now() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.recent.scans.is_empty() && self.overdue.scans.is_empty()
    }

    /// Starts a scan of each shard that has none.
    pub(super) fn begin(&mut self, shards: &[Arc<Loaded>], now: u64) {
        let due = now.saturating_sub(millis(RECENT));
        let mut looks_back = Instant::now() >= self.looks_back_at;
        for scan in &mut self.recent.scans {
            if scan.after.due < due {
                // If it has fallen behind among messages, the other lane takes over the rest.
                looks_back |= !scan.after.id.is_empty();
                scan.after = Position { shard: scan.after.shard, due, ..Position::default() };
            }
        }
        self.recent.begin(shards, due);
        if looks_back {
            self.looks_back_at = Instant::now() + RECENT;
            self.overdue.begin(shards, 0);
        }
    }

    /// A read of at most `batch` messages. It has no shards if the lane whose turn it is has none.
    pub(super) fn next_page(&mut self, batch: usize, now: u64) -> Page {
        self.reads_overdue = !self.reads_overdue;
        let until = if self.reads_overdue { now.saturating_sub(millis(RECENT)) } else { now };
        let scans = &mut self.lane().scans;
        let count = batch.min(scans.len());
        let (shards, after) = scans.drain(..count).map(|scan| ((scan.after.shard, scan.loaded), scan.after)).unzip();
        Page { shards, after, until, limit: batch / count.max(1) }
    }

    /// Takes the page's messages, in order. The scan of a shard goes on if it has reached the limit.
    pub(super) fn end_page(&mut self, page: &Page, messages: &[Message]) {
        let lane = self.lane();
        lane.oldest = messages.iter().min_by_key(|message| message.position.due).cloned();
        for of_shard in messages.chunk_by(|a, b| a.position.shard == b.position.shard) {
            if let Some(last) = of_shard.get(page.limit - 1)
                && let Some(loaded) = page.shards.get(&last.position.shard)
            {
                lane.scans.push_back(Scan { loaded: Arc::clone(loaded), after: last.position.clone() });
            }
        }
    }

    /// The message that was longest due in the last pages.
    pub(super) fn oldest(&self) -> Option<&Message> {
        self.overdue.oldest.as_ref().or(self.recent.oldest.as_ref())
    }

    const fn lane(&mut self) -> &mut Lane {
        if self.reads_overdue { &mut self.overdue } else { &mut self.recent }
    }
}
