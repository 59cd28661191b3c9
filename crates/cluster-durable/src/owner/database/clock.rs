//! This node's idea of its store's clock, by which plain messages are dated.

use tokio::time::Instant;

/// It waits out a step back of up to this many milliseconds, so that messages keep their order.
const STEP_HIDDEN_MAX: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct StoreClock {
    anchor: Option<(Instant, u64)>,
    last: u64,
}

impl StoreClock {
    /// The store has read its clock between the two instants.
    pub(crate) fn handle_sample(&mut self, sent: Instant, received: Instant, unix_ms: u64) {
        let latest = unix_ms + (received - sent).as_millis() as u64;
        self.anchor = Some((received, self.estimate(received).unwrap_or(0).clamp(unix_ms, latest)));
    }

    /// `None` if the store has never told its time.
    pub(crate) fn read(&mut self, now: Instant) -> Option<u64> {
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
