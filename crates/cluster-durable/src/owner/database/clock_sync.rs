//! Clock synchronization with a store, after Cristian's algorithm, for all groups that a node serves from that store.
//!
//! Plain messages are dated by the store's clock. The answer to a poll is a sample of that clock, and this node's
//! monotonic clock extrapolates between samples. Readings must not go back, or a later message would pass an earlier
//! one. The one exception is a large step back of the store's clock.
//!
//! A message is *plain* if it is no timer. Its date decides its place in the order of delivery.

use std::io;
use std::sync::Arc;

use cluster_manager::types::internal::sync::Mutex;
use tokio::time::Instant;

use super::call_slots::CallSlots;
use crate::store::calls::{bounded, check_count};
use crate::store::{Group, Now, Polled, Position, Store};

/// Readings stand still during a step back of up to this many milliseconds, so that messages keep their order.
const STEP_HIDDEN_MAX: u64 = 5_000;

pub(crate) struct ClockSync {
    store: Arc<dyn Store>,
    clock: Mutex<StoreClock>,
    /// The polls also tell their number.
    pub(super) call_slots: CallSlots,
}

impl ClockSync {
    pub(crate) fn new(store: Arc<dyn Store>) -> Arc<Self> {
        Arc::new(Self { store, clock: Mutex::default(), call_slots: CallSlots::default() })
    }

    pub(crate) const fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// The store's time in milliseconds since 1970, or `None` if the store has never told it.
    pub(crate) fn read(&self) -> Option<u64> {
        self.clock.lock().read(Instant::now())
    }

    /// Polls the store for due messages, and takes a sample of its clock from the answer.
    pub(crate) async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let sent = Instant::now();
        let polled = bounded(self.store.poll(after, now)).await?;
        if let Some(unix_ms) = polled.clock {
            self.clock.lock().handle_sample(sent, Instant::now(), unix_ms);
        }
        if let Some(count) = polled.calls_at_once {
            self.call_slots.learn(count);
        }
        check_count(&polled.first, after.len()).map(|()| polled)
    }
}

/// The estimate of the store's clock, without I/O.
#[derive(Debug, Default)]
struct StoreClock {
    /// An instant, and the store's estimated time at that instant.
    anchor: Option<(Instant, u64)>,
    /// The last reading.
    last: u64,
}

impl StoreClock {
    /// The store has read its clock between the two instants, which bounds its time at `received`. An estimate within
    /// these bounds is kept, so a slow answer does not disturb it.
    fn handle_sample(&mut self, sent: Instant, received: Instant, unix_ms: u64) {
        let latest = unix_ms + (received - sent).as_millis() as u64;
        self.anchor = Some((received, self.estimate(received).unwrap_or(0).clamp(unix_ms, latest)));
    }

    fn read(&mut self, now: Instant) -> Option<u64> {
        let estimate = self.estimate(now)?;
        if estimate > self.last || estimate + STEP_HIDDEN_MAX < self.last {
            self.last = estimate;
        }
        Some(self.last)
    }

    fn estimate(&self, now: Instant) -> Option<u64> {
        self.anchor.map(|(at, unix_ms)| unix_ms + now.saturating_duration_since(at).as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn it_ignores_a_slow_answer_hides_a_small_step_back_and_follows_a_large_one() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut clock = StoreClock::default();
        assert_eq!(clock.read(start), None);
        for (sent, received, unix_ms, meant) in
            [(0, 0, 90_000, 90_000), (100, 3_000, 90_100, 93_000), (3_000, 3_000, 91_000, 93_000), (4_000, 4_000, 7, 7)]
        {
            clock.handle_sample(at(sent), at(received), unix_ms);
            assert_eq!(clock.read(at(received)), Some(meant));
        }
    }
}
