//! A detector that ignores outages stays quick after them.

use std::time::Duration;

use cluster_types::Instant;

use crate::{FailureDetector, PhiAccrualDetector};

struct Sender {
    detector: PhiAccrualDetector,
    now: Instant,
}

impl Sender {
    /// A sender that has sent a heartbeat each second for so long.
    fn steady(seconds: usize) -> Self {
        let detector = PhiAccrualDetector::new(8.0, 100, 5).unwrap().ignoring_outages();
        let mut sender = Self { detector, now: Instant::ORIGIN };
        sender.beat(&vec![1; seconds]);
        sender
    }

    /// Sends heartbeats at these intervals in seconds, each just behind another packet. Returns how many were overdue.
    fn beat(&mut self, intervals: &[u64]) -> usize {
        let mut overdue = 0;
        for interval in intervals {
            self.now += Duration::from_secs(*interval);
            overdue += usize::from(self.detector.is_overdue(self.now));
            self.detector.handle_sign(self.now);
            self.detector.handle_beat(self.now);
        }
        overdue
    }

    fn crash_is_seen_within(&self, ms: u64) -> bool {
        self.detector.is_overdue(self.now + Duration::from_millis(ms))
    }
}

#[test]
fn a_crash_after_an_outage_is_seen_as_soon_as_ever() {
    for before in [1, 3, 200] {
        for outages in [&[60][..], &[600], &[300; 5], &[600, 1, 600, 1, 600, 1, 600]] {
            let mut sender = Sender::steady(before);
            sender.beat(outages);
            assert_eq!(sender.beat(&[1; 30]), 0);
            assert!(sender.crash_is_seen_within(2_500), "{outages:?} after {before} beats");
        }
    }
}

#[test]
fn late_beats_before_an_outage_do_not_make_it_a_rhythm() {
    let mut sender = Sender::steady(200);
    assert_eq!(sender.beat(&[3, 3, 600]), 3);
    assert!(sender.crash_is_seen_within(2_500));
}

#[test]
fn a_sender_that_slows_down_for_good_is_overdue_until_its_period_is_set() {
    for before in [0, 10, 200] {
        for interval in [3, 10, 600] {
            let mut sender = Sender::steady(before);
            sender.beat(&[1; 10]);
            assert_eq!(sender.beat(&[interval; 8]), 8);
            sender.detector.set_period(Duration::from_secs(interval));
            assert_eq!(sender.beat(&[interval; 200]), 0, "{interval} s after {before} beats");
            assert!(sender.crash_is_seen_within(interval * 2_500));
        }
    }
}
