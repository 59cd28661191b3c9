//! Ends a carrier's TCP connection when it stalls, is idle or starved, or runs on a path that loses packets.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Carrier, starvation};

/// Checks are counted instead of time, so that a pause of this process is not taken for a stall.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// One second without an acknowledgement.
const STALLED_AFTER: u32 = 4;

/// Ten seconds without a record.
const IDLE_AFTER: u32 = 40;

/// Fewer records between two checks are less than 32 Mbit/s.
const SLOW_BELOW: u64 = 16;

/// A path is lossy if QUIC loses at least so many packets on it, and more than one in `LOST_ONE_IN`.
const LOST_MIN: u64 = 4;
const LOST_ONE_IN: u64 = 100;

/// Packets are counted anew after so many.
const PACKETS_COUNTED: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Verdict {
    #[error("the carrier has stalled")]
    Stalled,
    #[error("the carrier is idle")]
    Idle,
    #[error("the path loses packets")]
    Lossy,
    #[error("the carrier gets too little of the path")]
    Starved,
}

/// Counts since the link began.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    sealed: u64,
    acknowledged: u64,
    received: u64,
    packets_sent: u64,
    packets_lost: u64,
}

impl Counts {
    fn of(carrier: &Carrier) -> Self {
        let (sealed, acknowledged) = carrier.sender.counts();
        let path = carrier.connection.stats().path;
        let received = carrier.receiver.count();
        Self { sealed, acknowledged, received, packets_sent: path.sent_packets, packets_lost: path.lost_packets }
    }
}

#[derive(Debug)]
struct Judge {
    last: Counts,
    /// Where the count of packets begins.
    first: Counts,
    stalled_checks: u32,
    idle_checks: u32,
}

impl Judge {
    const fn new(counts: Counts) -> Self {
        Self { last: counts, first: counts, stalled_checks: 0, idle_checks: 0 }
    }

    fn check(&mut self, now: Counts) -> Option<Verdict> {
        let last = std::mem::replace(&mut self.last, now);
        let is_stalled = last.sealed > last.acknowledged && now.acknowledged == last.acknowledged;
        self.stalled_checks = if is_stalled { self.stalled_checks + 1 } else { 0 };
        let is_idle = (now.sealed, now.received) == (last.sealed, last.received);
        self.idle_checks = if is_idle { self.idle_checks + 1 } else { 0 };
        let sent = now.packets_sent - self.first.packets_sent;
        let lost = now.packets_lost - self.first.packets_lost;
        if sent >= PACKETS_COUNTED {
            self.first = now;
        }
        if self.stalled_checks >= STALLED_AFTER {
            Some(Verdict::Stalled)
        } else if self.idle_checks >= IDLE_AFTER {
            Some(Verdict::Idle)
        } else {
            (lost >= LOST_MIN && lost * LOST_ONE_IN > sent).then_some(Verdict::Lossy)
        }
    }
}

pub(super) async fn watch(carrier: &Carrier) -> Verdict {
    tokio::select! {
        biased;
        verdict = watch_counts(carrier) => verdict,
        () = starvation::watch(carrier) => Verdict::Starved,
    }
}

async fn watch_counts(carrier: &Carrier) -> Verdict {
    // What went over UDP before the carrier may have overflowed a buffer, which says nothing about the path.
    carrier.all.tasks.sleep(CHECK_EVERY).await;
    let mut judge = Judge::new(Counts::of(carrier));
    loop {
        carrier.all.tasks.sleep(CHECK_EVERY).await;
        let counts = Counts::of(carrier);
        carrier.is_slow.store(counts.received - judge.last.received < SLOW_BELOW, Ordering::Relaxed);
        if carrier.sender.is_avoided() {
            // Large writes on UDP fill a queue until it drops packets, which says nothing about the path.
            judge.first = counts;
        }
        if let Some(verdict) = judge.check(counts) {
            return verdict;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first verdict, and the check that gives it.
    fn verdict_on(counts: impl Fn(u64) -> Counts) -> Option<(u64, Verdict)> {
        let mut judge = Judge::new(counts(0));
        (1..1_000).find_map(|check| Some((check, judge.check(counts(check))?)))
    }

    fn busy(check: u64) -> Counts {
        Counts { sealed: check + 9, acknowledged: check, packets_sent: 100 * check, ..Counts::default() }
    }

    #[test]
    fn a_carrier_lasts_while_it_moves_records_in_either_direction() {
        assert_eq!(verdict_on(busy), None);
        assert_eq!(verdict_on(|check| Counts { received: check / 30, ..Counts::default() }), None);
        assert_eq!(verdict_on(|check| Counts { packets_lost: check / 2, ..busy(check) }), None, "one in 200");
    }

    #[test]
    fn it_ends_after_a_second_of_a_stall_ten_of_idleness_or_four_losses_in_a_few_packets() {
        let stalling = |check: u64| Counts { acknowledged: check.min(10), ..busy(check) };
        assert_eq!(verdict_on(stalling), Some((14, Verdict::Stalled)));
        assert_eq!(verdict_on(|_| Counts::default()), Some((40, Verdict::Idle)));
        assert_eq!(verdict_on(|check| Counts { packets_lost: 2 * check, ..busy(check) }), Some((2, Verdict::Lossy)));
    }
}
