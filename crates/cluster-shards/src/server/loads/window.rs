//! How many loads may run at a time. Loads that share a store only slow each other down, until all time out together.
//! So a few begin, and more follow for as long as that does not make them slower.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Leaves most of a usual pool of ten connections to the handlers.
const LIMIT_START: usize = 4;
const LIMIT_MAX: usize = 256;

/// If no load ends for this long, they may all hang, and one more begins.
const STALL_MIN: Duration = Duration::from_secs(1);

/// Differences below this are noise.
const SLACK: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(super) struct Window {
    /// After how long a load has last timed out.
    timeout: Option<Duration>,
    limit: usize,
    /// The limit falls below this only by timeouts.
    floor: usize,
    /// How long a load takes while the limit is at its floor.
    baseline: Option<Duration>,
    stall: Duration,
    /// When a load last began or ended.
    changed: Instant,
    /// By number, in the order of their beginning.
    running: BTreeMap<u64, Load>,
    begun: u64,
    /// The highest number that has succeeded.
    succeeded: u64,
}

#[derive(Debug)]
struct Load {
    began: Instant,
    is_retry: bool,
    /// The limit at its beginning.
    limit: usize,
}

impl Window {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            timeout: None,
            limit: LIMIT_START,
            floor: LIMIT_START,
            baseline: None,
            stall: STALL_MIN,
            changed: now,
            running: BTreeMap::new(),
            begun: 0,
            succeeded: 0,
        }
    }

    /// Returns the number of a load that may begin, or when to ask again.
    pub(super) fn begin(&mut self, now: Instant, is_retry: bool) -> Result<u64, Instant> {
        if self.running.is_empty() && now - self.changed >= STALL_MIN {
            // What was learnt of the store may no longer hold.
            *self = Self::new(now);
        }
        let stall = self.stall.max(2 * self.baseline.unwrap_or_default());
        let mut counted = 0;
        for (number, load) in &self.running {
            let hangs_alone = *number < self.succeeded && now - load.began >= stall;
            // A shard that fails again and again takes no room from one that has not.
            if !hangs_alone && (is_retry || !load.is_retry) {
                counted += 1;
            }
        }
        if counted >= self.limit && now < self.changed + stall {
            return Err(self.changed + stall);
        }
        self.begun += 1;
        self.changed = now;
        self.running.insert(self.begun, Load { began: now, is_retry, limit: self.limit });
        Ok(self.begun)
    }

    pub(super) fn handle_success(&mut self, number: u64, took: Duration, has_queue: bool) {
        let Some(load) = self.running.get(&number) else { return };
        let baseline = self.baseline.get_or_insert(took);
        if load.limit <= self.floor {
            *baseline = (3 * *baseline + took) / 4;
        }
        let may_time_out_again = self.timeout.is_some_and(|timeout| took > timeout / 4);
        if took > 3 * *baseline / 2 + SLACK || may_time_out_again {
            // Loads that began together are slow together, and take back only a third.
            if self.limit > self.floor.max(2 * load.limit / 3) {
                self.limit -= 1;
            }
        } else if has_queue {
            self.limit = LIMIT_MAX.min(self.limit + 1);
        }
        self.succeeded = self.succeeded.max(number);
        self.stall = STALL_MIN;
    }

    pub(super) fn handle_failure(&mut self, number: u64, took: Duration, timeout: Duration) {
        // The store may have a shorter timeout of its own.
        let has_timed_out = took >= timeout.min(STALL_MIN);
        // If it ran alone or was overtaken, other loads were not the cause.
        if has_timed_out && self.running.len() > 1 && number > self.succeeded {
            self.limit = (self.limit / 2).max(1);
            self.floor = self.floor.min(self.limit);
            self.stall = took.min(2 * self.stall);
            self.timeout = Some(took);
            self.baseline = None;
        }
    }

    pub(super) fn end(&mut self, now: Instant, number: u64) {
        self.running.remove(&number);
        self.changed = now;
    }
}
