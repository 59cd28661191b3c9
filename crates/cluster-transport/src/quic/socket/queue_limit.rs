//! How many bytes a connection may have queued in its own host: what leaves in a millisecond, as with Linux's TCP.
//!
//! The limit is the size of a socket's send buffer. If at most the limit was sent between two moments at which the
//! buffer was full, the queue cannot have run empty, so those bytes show the rate at which it drains. Otherwise the
//! limit itself may have slowed the sender, and it grows.

use std::time::Duration;

use tokio::time::Instant;

const QUEUE_TIME: Duration = Duration::from_millis(1);

/// A rate is taken over at least this long.
const MEASURED_FOR: Duration = Duration::from_millis(8);

/// Room for three single packets.
const MIN: usize = 6 * 1024;

/// Room for two of the longest calls, so that a host without a queue needs no more.
const FIRST: usize = 136 * 1024;

/// What 32 Gbit/s carry in [`QUEUE_TIME`].
const MAX: usize = 4 * 1024 * 1024;

/// About what Linux charges for a call besides its bytes.
const CALL_OVERHEAD: usize = 900;

/// After so many times the limit without a full buffer, the host has become faster.
const UNHINDERED_AFTER: usize = 16;

#[derive(Debug)]
pub(super) struct QueueLimit {
    bytes: usize,
    full_at: Option<Instant>,
    sent_since: usize,
    /// What has left a queue that was never empty, and in what time.
    drained: (usize, Duration),
}

impl QueueLimit {
    pub(super) const fn new() -> Self {
        Self { bytes: FIRST, full_at: None, sent_since: 0, drained: (0, Duration::ZERO) }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The most bytes for one call. Linux reports room when half of the buffer is free, and one call's packets should
    /// still be queued then.
    pub(super) const fn call_len(&self) -> usize {
        self.bytes / 2 - CALL_OVERHEAD
    }

    pub(super) fn note_sent(&mut self, len: usize) {
        self.sent_since += len + CALL_OVERHEAD;
        if self.sent_since > UNHINDERED_AFTER * self.bytes {
            (self.full_at, self.sent_since) = (None, 0);
            self.bytes = self.bytes.max(FIRST.min(2 * self.bytes));
        }
    }

    /// The system may allow less than the limit.
    pub(super) fn note_granted(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes).max(MIN);
    }

    /// The sender has nothing more, so the time until the buffer is next full says nothing.
    pub(super) const fn note_idle(&mut self) {
        self.full_at = None;
    }

    pub(super) fn note_full(&mut self, now: Instant) {
        if self.sent_since == 0 {
            return;
        }
        let sent = std::mem::take(&mut self.sent_since);
        let Some(before) = self.full_at.replace(now) else { return };
        if sent > self.bytes {
            self.bytes = MAX.min(self.bytes + self.bytes / 4);
            return;
        }
        let (drained, time) = (self.drained.0 + sent, self.drained.1 + now.duration_since(before));
        self.drained = (drained, time);
        if time >= MEASURED_FOR {
            self.bytes = ((drained as f64 * QUEUE_TIME.div_duration_f64(time)) as usize).clamp(MIN, MAX);
            self.drained = (0, Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends for a second through a model of Linux's buffer, which wakes the sender `late_us` after half of it is free.
    /// Returns the share of the rate that was used, and the longest wait in the second half, in milliseconds.
    fn send(limit: &mut QueueLimit, now: &mut Instant, mbit_per_s: f64, late_us: u64) -> (f64, f64) {
        let (start, second, per_s) = (*now, Duration::from_secs(1), mbit_per_s * 125_000.0);
        let (mut queue, mut sent, mut longest) = (Vec::<(Instant, usize)>::new(), 0, Duration::ZERO);
        while *now < start + second {
            queue.retain(|(leaves, _)| leaves > now);
            let queued_from = |first: usize| queue[first..].iter().map(|(_, charged)| charged).sum::<usize>();
            if queued_from(0) >= limit.bytes() {
                limit.note_full(*now);
                let last_to_leave = (0..queue.len()).find(|at| queued_from(at + 1) < limit.bytes() / 2).unwrap();
                *now = queue[last_to_leave].0 + Duration::from_micros(late_us);
                continue;
            }
            let len = limit.call_len().min(65_000);
            let leaves = queue.last().map_or(*now, |(leaves, _)| *leaves) + second.mul_f64(len as f64 / per_s);
            queue.push((leaves, len + 850));
            limit.note_sent(len);
            sent += len;
            longest = longest.max(if *now > start + second / 2 { leaves - *now } else { Duration::ZERO });
        }
        (sent as f64 / per_s, longest.as_secs_f64() * 1e3)
    }

    #[test]
    fn the_queue_holds_about_a_millisecond_and_follows_a_changing_rate() {
        let (mut limit, mut now) = (QueueLimit::new(), Instant::now());
        for mbit_per_s in [1_000.0, 100.0, 25_000.0, 300.0, 10_000.0] {
            let (used, longest_ms) = send(&mut limit, &mut now, mbit_per_s, 50);
            assert!(used > 0.98 && longest_ms < 2.0, "{mbit_per_s} Mbit/s: {used} used, {longest_ms} ms");
        }
    }

    #[test]
    fn a_sender_that_wakes_late_does_not_take_its_own_slowness_for_the_rate() {
        for mbit_per_s in [100.0, 1_000.0] {
            let (used, _) = send(&mut QueueLimit::new(), &mut Instant::now(), mbit_per_s, 3_000);
            assert!(used > 0.7, "{mbit_per_s} Mbit/s: {used} used");
        }
    }

    #[test]
    fn bursts_with_pauses_do_not_raise_the_limit() {
        let (mut limit, mut now) = (QueueLimit::new(), Instant::now());
        for _ in 0..20 {
            (0..3).for_each(|_| limit.note_sent(60_000));
            limit.note_full(now);
            limit.note_sent(60_000);
            limit.note_idle();
            now += Duration::from_millis(100);
        }
        assert_eq!(limit.bytes(), FIRST);
    }

    #[test]
    fn calls_become_long_again_once_nothing_queues() {
        let mut limit = QueueLimit::new();
        send(&mut limit, &mut Instant::now(), 10.0, 50);
        assert!(limit.call_len() < 5_000);
        (0..200).for_each(|_| limit.note_sent(limit.call_len()));
        assert!(limit.call_len() >= 65_000);
    }
}
