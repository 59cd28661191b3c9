//! The simulated store's floors, by the rules of `migrations/postgres/0007_floors.sql`.
//!
//! A commit takes effect at one instant here, and the clock never steps. So no lock is needed, and the horizon follows the clock.

use cluster_sites::planted;

use crate::store::{Floor, Scan};

/// How far the horizon trails the clock.
const LAG_MS: u64 = 5_000;

#[derive(Debug, Clone, Default)]
pub(super) struct Floors {
    epoch: u64,
}

const fn horizon(clock_us: u64) -> u64 {
    (clock_us / 1_000).saturating_sub(LAG_MS)
}

impl Floors {
    pub(super) fn handle_insert(&mut self, due: u64, clock_us: u64) {
        if due < horizon(clock_us) && !planted!(KeepsFloorAfterLateCommit) {
            // It follows the clock, so that a restored backup does not reach an epoch for the second time.
            self.epoch = clock_us.max(self.epoch + 1);
        }
    }

    /// The time from which a key's messages are read, which is 0 unless the scan's floor still holds.
    pub(super) fn start_of(&self, scan: &Scan) -> u64 {
        scan.floor.filter(|floor| floor.epoch == self.epoch).map_or(0, |floor| floor.due)
    }

    /// `first` is the time of the shard's first message.
    pub(super) fn renewed(&self, first: Option<u64>, clock_us: u64) -> Floor {
        Floor { due: horizon(clock_us).min(first.unwrap_or(u64::MAX)), epoch: self.epoch }
    }
}
