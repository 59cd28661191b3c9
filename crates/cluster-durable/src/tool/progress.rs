//! Says now and then how far a long command is.

use std::time::Duration;

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Progress {
    verb: &'static str,
    done: u64,
    total: u64,
    said_at: Instant,
}

impl Progress {
    pub(super) fn new(verb: &'static str, total: u64) -> Self {
        Self { verb, done: 0, total, said_at: Instant::now() }
    }

    pub(super) fn add(&mut self, rows: usize) {
        self.done += rows as u64;
        if self.said_at.elapsed() >= INTERVAL {
            self.said_at = Instant::now();
            super::say(&format!("{} {} of {} rows", self.verb, self.done, self.total));
        }
    }

    pub(super) const fn done(&self) -> u64 {
        self.done
    }
}
