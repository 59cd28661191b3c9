//! No public function panics or hangs on a zero, or on the largest duration, count or size.

use std::time::Duration;

use cluster_types::{Instant, Seed};

use crate::arrival::ArrivalWindow;
use crate::breaker::{BreakerConfig, Outcome};
use crate::gate::DialGate;
use crate::rtt::RttEstimator;
use crate::{
    Backoff, BackoffConfig, Case, ConfigError, Electorate, ExitCheck, FailureDetector, FixedTimeout, Jitter,
    LocalHealth, PauseBudget, PhiAccrualDetector, PortProbe, VoteRule, Votes,
};

const SECOND: Duration = Duration::from_secs(1);
const NOW: Instant = Instant::START;

/// One end of the range of each type of argument.
#[derive(Debug, Clone, Copy)]
struct End {
    span: Duration,
    size: usize,
    number: u64,
}

const ENDS: [End; 2] =
    [End { span: Duration::ZERO, size: 0, number: 0 }, End { span: Duration::MAX, size: usize::MAX, number: u64::MAX }];

type Row = (&'static str, fn(End));

#[test]
#[expect(clippy::disallowed_methods, reason = "only another thread can name a row that hangs")]
fn extremes() {
    let mut failed = Vec::new();
    for (name, row) in ROWS {
        for end in ENDS {
            let (done, outcome) = std::sync::mpsc::sync_channel(1);
            std::thread::spawn(move || {
                row(end);
                done.send(())
            });
            if outcome.recv_timeout(Duration::from_secs(20)).is_err() {
                failed.push((name, if end.size == 0 { "zero" } else { "largest" }));
            }
        }
    }
    assert!(failed.is_empty(), "these rows panic or hang: {failed:?}");
}

const ROWS: &[Row] = &[
    ("phi: window", |e| assert!(PhiAccrualDetector::new(8.0, e.size, e.size).is_err())),
    ("phi: threshold", |e| detect(PhiAccrualDetector::new(e.number as f64, 100, 5))),
    ("phi: period", |e| detect(phi().with_period(e.span))),
    ("phi: period, ignoring outages", |e| detect(phi().ignoring_outages().with_period(e.span))),
    ("phi: deviation floor", |e| detect(phi().with_deviation_floor(e.span, e.number as f64))),
    ("phi: set_period", |e| {
        let mut detector = phi();
        detector.set_period(e.span);
        assert!(!detector.is_overdue(detector.quiet_until()));
    }),
    ("FixedTimeout", |e| detect(FixedTimeout::new(e.span, NOW))),
    ("ArrivalWindow", |e| ArrivalWindow::new(e.size).push(i64::MAX)),
    ("RttEstimator", |e| {
        let mut rtt = RttEstimator::default();
        [e.span, e.span, SECOND, e.span].into_iter().for_each(|sample| rtt.note_sample(sample));
        assert_eq!(rtt.timeout(e.span, SECOND), rtt.timeout(e.span, Duration::MAX).min(SECOND));
    }),
    ("BackoffConfig", |e| assert!(BackoffConfig::new(e.span, e.span, Jitter::Additive).is_err())),
    ("Backoff", |e| {
        let mut backoff = Backoff::new(BackoffConfig::reconnect(), Seed::new(e.number));
        assert!((0..100).all(|_| backoff.note_failure(NOW + e.span) <= SECOND * 30));
    }),
    ("breaker: cool-down", |e| assert!(BreakerConfig::new(1, 1.0, e.span, e.span, 1).is_err())),
    ("breaker: counts", |e| {
        let Ok(config) = BreakerConfig::new(e.number as u32, 1.0, SECOND, SECOND, e.number as u32) else { return };
        let mut gate = DialGate::new(BackoffConfig::reconnect(), config, Seed::new(1));
        for _ in 0..100 {
            let permit = gate.permit(Instant::END).0.unwrap();
            gate.handle_outcome(Instant::END, permit, Outcome::Failure);
        }
    }),
    ("LocalHealth", |e| {
        let mut health = LocalHealth::default();
        health.note_missed_nacks(e.size);
        health.note_lag(e.span, SECOND);
        health.note_lag(SECOND, e.span);
        assert_eq!(health.stretch(e.span), e.span);
    }),
    ("ExitCheck", |e| {
        let mut check = ExitCheck::new(NOW, e.span);
        check.handle_port_probe(NOW, PortProbe::Refused);
        assert_eq!(check.next_deadline(), Some(NOW + e.span));
    }),
    ("PauseBudget", |e| assert!(PauseBudget::new(e.span, e.span, e.span).is_err())),
    ("Votes", |e| assert_eq!(Votes::needed(e.size).short, (e.size / 3 * 2).max(1))),
    ("VoteRule", |e| assert_eq!(VoteRule::All.needed(e.size).short, e.size.max(1))),
    ("Case", |e| {
        let (at, votes) = (NOW + e.span, e.size);
        let case = Case {
            last_sign: at,
            first_unanswered: at,
            explicit_votes: votes,
            impaired_observers: votes,
            observers: 10,
            alone: false,
        };
        assert!(PauseBudget::lan().deadline(&case) >= at);
    }),
    ("Electorate", |e| {
        for (others, suspected) in [(1, 0), (e.size, 0), (e.size, e.size)] {
            let circle =
                Electorate { answered: vec![NOW], others, suspected, missing: e.size, quiet_for: e.span, accusers: 0 };
            assert_eq!(PauseBudget::lan().good_until(&circle, NOW).is_some(), e.size == 0);
        }
    }),
];

fn phi() -> PhiAccrualDetector {
    PhiAccrualDetector::new(8.0, 100, 2).unwrap()
}

/// Uses a detector, unless its settings were refused.
fn detect(detector: Result<impl FailureDetector, ConfigError>) {
    let Ok(mut detector) = detector else { return };
    for now in [Instant::ORIGIN, Instant::ORIGIN, NOW, NOW + SECOND, Instant::END, Instant::END] {
        assert!(detector.level(now).is_finite());
        detector.handle_beat(now);
    }
}
