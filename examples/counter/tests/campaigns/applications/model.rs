//! What a seed decides about an application.

use std::ops::Range;
use std::time::Duration;

use campaign_support::world::S;
use cluster_manager::types::Seed;

/// All serve. The first three vote, and the first two call.
pub(super) const NODES: usize = 6;

/// The callers begin with the faults.
pub(super) const FAULTS: Range<Duration> = Duration::from_secs(20)..Duration::from_secs(34);

/// The hot shard can answer five requests a second, and gets ten.
pub(super) const HOT_TAKES: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
pub(super) struct Application {
    pub(super) shards: u32,
    pub(super) latency: Duration,
    pub(super) workers: u32,
    pub(super) connections: usize,
    pub(super) queries_per_load: u32,
    pub(super) save_takes: Duration,
    pub(super) has_hot_key: bool,
    pub(super) has_transfers: bool,
    /// How often a caller sends a request that fails.
    pub(super) tries: u32,
    /// Whether there are only joins, shutdowns, changes of weight and bad releases, in which no state may be lost.
    pub(super) is_planned: bool,
}

impl Application {
    pub(super) fn draw(seed: u64) -> Self {
        let mut draws = Seed::new(seed).derive("application", 0).stream();
        let mut below = |bound| draws.below(bound) as u32;
        let workers = 2 + below(3);
        // Then all loads together take longer than the timeout of one.
        let has_heavy_loads = below(4) == 0;
        Self {
            shards: if has_heavy_loads { 72 } else { 12 + below(24) },
            latency: Duration::from_millis(u64::from(workers * if has_heavy_loads { 10 } else { 2 + below(9) })),
            workers,
            connections: 2 + below(9) as usize,
            queries_per_load: if has_heavy_loads { 12 } else { 1 + below(3) },
            save_takes: Duration::from_millis(1 << below(9)),
            has_hot_key: below(2) == 0,
            has_transfers: below(2) == 0,
            tries: 1 + below(3),
            is_planned: below(2) == 0,
        }
    }

    /// When the faults have ended, and the store has had the time to load each shard at a stand-in and at its owner.
    pub(super) fn calm(&self) -> Duration {
        FAULTS.end + 2 * self.shards * self.queries_per_load * self.latency / self.workers
    }

    /// When the requests are made that must show the usual goodput.
    pub(super) fn measured(&self) -> Range<Duration> {
        self.calm() + 10 * S..self.calm() + 15 * S
    }

    pub(super) fn end(&self) -> Duration {
        self.measured().end + 2 * S
    }
}
