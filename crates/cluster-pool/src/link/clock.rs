//! Estimates the queueing delay of a request on its way here, without synchronised clocks. The receiver counts the
//! request's timeout from when it should have arrived, and so does not work for a caller that has given up.
//!
//! Each side *stamps* what it sends with the age of the link. The smallest recent difference between arrival and stamp
//! is that of a packet which did not wait, like the base delay in LEDBAT (RFC 6817). Whatever a request's difference
//! has on top of that is its delay.
//!
//! The router calls [`LinkClock::due`] with the stamp of a request, and the pool's heartbeat does so with that of each
//! ping and answer. An *offset* is the age of the link here at the arrival, minus the stamp. It includes the unknown
//! difference between the two clocks, so only the comparison of two offsets means anything. An estimate that is too
//! high makes the receiver refuse requests whose callers still wait.

use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The length of the periods for which the smallest offset is recorded. A minimum is forgotten after one or two of
/// them, so that clocks may drift. Heartbeats, which no stream delays, renew it. Only a stamp begins a new period, so
/// after a silence of any length the last minimum counts for one more, unless `note_answer` raises it.
const WINDOW_MS: i64 = 5_000;

/// The clock of one end of a link.
#[derive(Debug)]
pub(crate) struct LinkClock {
    /// When the link came up on this side.
    origin: Instant,
    offsets: Mutex<Offsets>,
    /// The router notifies this when it turns a request down because four fifths of its time seem to have passed. The
    /// peer's clock may merely have stood still, so the heartbeat then sends an extra ping, and the answer reaches
    /// `note_answer`. That helps only later requests.
    pub(crate) doubted: Notify,
}

/// The smallest offsets of the current period and of the one before, in milliseconds. `i64::MAX` stands for none.
#[derive(Debug)]
struct Offsets {
    /// The age of the link when the current period began.
    window_began: i64,
    current: i64,
    previous: i64,
}

impl LinkClock {
    pub(super) const fn new(origin: Instant) -> Self {
        Self {
            origin,
            offsets: Mutex::new(Offsets { window_began: 0, current: i64::MAX, previous: i64::MAX }),
            doubted: Notify::const_new(),
        }
    }

    /// The stamp for what is sent now.
    pub(crate) fn stamp(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.origin).as_millis() as u64
    }

    /// Notes the stamp of a heartbeat's answer, after `due` has seen it. `asked_at` is when its ping was sent. The
    /// answer cannot have been sent before that, which gives a lower bound for the offset and raises a minimum that is
    /// out of date.
    pub(crate) fn note_answer(&self, stamp: u64, asked_at: Instant) {
        let least = self.stamp(asked_at).cast_signed().saturating_sub_unsigned(stamp);
        let mut offsets = self.offsets.lock();
        offsets.current = offsets.current.max(least);
        offsets.previous = offsets.previous.max(least);
    }

    /// Notes a stamp of the peer, and returns when it would have arrived had it not waited.
    pub(crate) fn due(&self, stamp: u64, now: Instant) -> Instant {
        let age = self.stamp(now).cast_signed();
        let offset = age.saturating_sub_unsigned(stamp);
        let mut offsets = self.offsets.lock();
        if age - offsets.window_began >= WINDOW_MS {
            *offsets = Offsets { window_began: age, current: offset, previous: offsets.current };
        }
        offsets.current = offsets.current.min(offset);
        // Both clocks are rounded down to milliseconds, so two offsets can differ by up to 2 without any delay.
        let delay = offset.abs_diff(offsets.current.min(offsets.previous)).saturating_sub(2);
        now - Duration::from_millis(delay.min(age.cast_unsigned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The estimated delay for each pair of the peer's stamp and the link's age here at the arrival, all in
    /// milliseconds.
    fn delays(stamps_and_arrivals: &[(u64, u64)]) -> Vec<u128> {
        let origin = Instant::now();
        let clock = LinkClock::new(origin);
        let delay = |&(stamp, arrival): &(u64, u64)| {
            let now = origin + Duration::from_millis(arrival);
            (now - clock.due(stamp, now)).as_millis()
        };
        stamps_and_arrivals.iter().map(delay).collect()
    }

    #[test]
    fn only_what_exceeds_the_fastest_trip_is_a_delay() {
        assert_eq!(delays(&[(900, 50), (1_000, 150), (1_100, 6_252), (7_200, 6_350)]), [0, 0, 6_000, 0]);
    }

    #[test]
    fn a_clock_that_stood_still_is_believed_again_after_two_windows() {
        assert_eq!(delays(&[(0, 0), (1_998, 5_000), (6_998, 10_000)]), [0, 3_000, 0]);
    }

    #[test]
    fn no_stamp_dates_a_request_before_its_link() {
        assert_eq!(delays(&[(u64::MAX, 10), (0, 20)]), [0, 20]);
    }
}
