//! Keeps the [`Floor`] of one shard, and asks the store to raise it now and then.
//!
//! A read that checks the order of a key's messages begins at the key's first row. While a long transaction keeps deleted
//! rows in the store's index, it would pass them all. With a floor, it passes only those of the last seconds.
//!
//! The store decides for each read whether the floor still holds, so no order depends on this file's timing.

use std::time::Duration;

use cluster_sites::planted;
use tokio::time::Instant;

use super::Time;
use crate::store::{Floor, Page, Scan};

/// The time between two renewals. It doubles after a failure, because a renewal can be what makes a read too slow.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(64);

#[derive(Debug)]
pub(super) struct ShardFloor {
    floor: Option<Floor>,
    renew_at: Instant,
    interval: Duration,
}

impl ShardFloor {
    pub(super) const fn new(now: Instant) -> Self {
        Self { floor: None, renew_at: now, interval: INTERVAL_MIN }
    }

    /// A renewal goes with a read that is made anyway, so an idle shard makes none.
    pub(super) fn plan(&mut self, scan: &mut Scan, now: Instant) {
        scan.floor = self.floor;
        scan.renews_floor = now >= self.renew_at;
        if scan.renews_floor {
            self.renew_at = now + self.interval;
        }
    }

    pub(super) fn handle_page(&mut self, page: &Page, time: Time) {
        let Some(mut floor) = page.floor.filter(|_| !planted!(ForgetsFloors)) else { return };
        if planted!(RaisesFloorTooHigh) {
            floor.due = floor.due.max(time.likely_visible());
        }
        self.floor = Some(floor);
        self.interval = INTERVAL_MIN;
    }

    pub(super) fn handle_failure(&mut self, scan: &Scan, now: Instant) {
        if scan.renews_floor {
            self.interval = INTERVAL_MAX.min(2 * self.interval);
            self.renew_at = now + self.interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_read_that_repeats_a_failed_renewal_makes_none() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut floor = ShardFloor::new(start);
        let mut renewals = Vec::new();
        let mut second = 0;
        while second < 60 {
            let mut scan = Scan::default();
            floor.plan(&mut scan, at(second));
            if scan.renews_floor {
                renewals.push(second);
                second += 5;
                floor.handle_failure(&scan, at(second));
            } else {
                second += 1;
            }
        }
        // Each renewal times out after 5 s, and pauses of 4, 8 and 16 s follow.
        assert_eq!(renewals, [0, 9, 22, 43]);
    }
}
