//! Paces the dials of a join. One seed that answers is enough, but a state file or a name server may list thousands.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::Instant;

/// Up to this many seeds are dialled at once. They may be separate clusters that the caller wants to merge.
const FEW: usize = 8;

/// Of more, batches double from the first size to the largest, and each gets time to be answered.
const BATCH_FIRST: usize = 2;
const BATCH_MAX: usize = 32;
const SLOW_START: Duration = Duration::from_millis(400);

/// The pause between the largest batches. By then most addresses are probably dead, and cost little.
const APART: Duration = Duration::from_millis(20);

/// The seeds of the present round that are not dialled yet.
#[derive(Debug)]
pub(crate) struct SeedDials {
    /// Those of short lists, which do not wait.
    due: Vec<SocketAddr>,
    waiting: VecDeque<SocketAddr>,
    next: Instant,
    batch: usize,
}

impl SeedDials {
    pub(crate) const fn new() -> Self {
        Self { due: Vec::new(), waiting: VecDeque::new(), next: Instant::ORIGIN, batch: BATCH_FIRST }
    }

    /// Adds the addresses of a round, or of one name.
    pub(crate) fn extend(&mut self, addrs: Vec<SocketAddr>) {
        if self.waiting.is_empty() {
            self.batch = BATCH_FIRST;
            self.next = Instant::ORIGIN;
        }
        if addrs.len() <= FEW { self.due.extend(addrs) } else { self.waiting.extend(addrs) }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        if self.waiting.is_empty() { Instant::END } else { self.next }
    }

    /// The addresses to dial now. If other nodes `are_starting`, a seed that has not answered yet is slow rather than
    /// dead, and more dials would make it slower.
    pub(crate) fn take_due(&mut self, now: Instant, are_starting: bool) -> Vec<SocketAddr> {
        if now >= self.next_deadline() {
            let batch = if are_starting { 1 } else { self.batch };
            self.next = now + if batch < BATCH_MAX { SLOW_START } else { APART };
            self.batch = (batch * 2).min(BATCH_MAX);
            self.due.extend(self.waiting.drain(..batch.min(self.waiting.len())));
        }
        std::mem::take(&mut self.due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(count: u16) -> Vec<SocketAddr> {
        (0..count).map(|port| ([10, 0, 0, 1], port).into()).collect()
    }

    /// How many of a thousand seeds are dialled within so many milliseconds.
    fn dialled(millis: u64, are_starting: bool) -> usize {
        let mut dials = SeedDials::new();
        dials.extend(addrs(1_000));
        (0..millis).map(|ms| dials.take_due(Instant::ORIGIN + Duration::from_millis(ms), are_starting).len()).sum()
    }

    #[test]
    fn a_long_list_is_dialled_faster_only_while_no_other_node_is_heard() {
        assert_eq!(dialled(300, false), 2);
        assert_eq!(dialled(2_500, false), 1_000);
        assert!(dialled(2_500, true) < 10);
    }

    #[test]
    fn a_short_list_does_not_wait_behind_a_long_one() {
        let mut dials = SeedDials::new();
        dials.extend(addrs(1_000));
        dials.take_due(Instant::ORIGIN, false);
        dials.extend(addrs(5));
        assert_eq!(dials.take_due(Instant::ORIGIN, false), addrs(5));
    }
}
