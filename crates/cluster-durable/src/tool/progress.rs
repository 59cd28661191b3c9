//! Says now and then how far a long command is.

use std::time::Duration;

use tokio::time::Instant;

use super::group::Header;

const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Progress {
    verb: &'static str,
    done: u64,
    total: u64,
    said_at: Instant,
}

impl Progress {
    pub(super) fn new(verb: &'static str, groups: &[Header]) -> Self {
        let total = groups.iter().map(|group| group.counts.total()).fold(0, u64::saturating_add);
        Self { verb, done: 0, total, said_at: Instant::now() }
    }

    pub(super) fn add_row(&mut self) {
        self.done += 1;
        if self.said_at.elapsed() >= INTERVAL {
            self.said_at = Instant::now();
            super::say(&format!("{} {} of {} rows", self.verb, self.done, self.total));
        }
    }
}
