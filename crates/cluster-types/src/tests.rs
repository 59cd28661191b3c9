//! No public function panics or hangs on a zero, or on the largest duration, count or size.

use std::time::Duration;

use crate::bus::EventBus;
use crate::{Envelope, Facts, Feature, Features, Incarnation, Instant, Life, Seed};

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
    ("Instant", |e| assert_eq!(Instant::after_origin(e.span) + e.span - e.span, Instant::ORIGIN)),
    ("Incarnation::from_unix_ms", |e| assert!(Incarnation::from_unix_ms(e.number).next() <= Incarnation::MAX)),
    ("Incarnation::from_raw", |e| {
        let raw = Incarnation::from_raw(e.number);
        assert!(raw.is_plausible_accusation(raw));
        assert_eq!(raw.next().is_plausible(e.number), e.number == 0);
    }),
    ("Life", |e| assert_eq!(Life::new(e.number, e.number as u32).boot(), Life::from_raw(e.number).boot())),
    ("Seed", |e| {
        let seed = Seed::new(e.number).derive("", e.number);
        assert!(seed.below(e.number, e.number) <= e.number && seed.fraction(e.number) < 1.0);
        assert!(seed.stream().below(e.number) <= e.number);
        seed.stream().shuffle::<u8>(&mut []);
    }),
    ("Feature::application", |e| assert_eq!(Feature::application(e.number as u8).is_some(), e.number == 0)),
    ("Feature::fabric", |e| assert_eq!(Feature::fabric(e.number as u8).is_some(), e.number == 0)),
    ("Facts", |e| {
        let facts = Facts::of(Features::from_bits(e.number as u32, e.number as u32)).back_within(e.span);
        assert_eq!(Facts::decode(&facts.encode()), Ok(facts));
    }),
    ("Envelope::parse", |e| assert!(Envelope::parse(&[1, 0, 0, 255, 255, 255, 255], e.size).is_err())),
    ("EventBus::new", |e| {
        let bus = EventBus::new((), e.size);
        bus.publish(|()| 0..2_000);
        assert_eq!(bus.recent(|_| true).len(), e.size.clamp(1, 2_000));
    }),
];
