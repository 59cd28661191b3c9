//! No lease panics or hangs on a zero, or on the largest duration or count.

use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use crate::{Lease, LeaseConfig, Record};

const SECOND: Duration = Duration::from_secs(1);
const NOW: Instant = Instant::START;

/// One end of the range of each type of argument.
#[derive(Debug, Clone, Copy)]
struct End {
    span: Duration,
    number: u64,
}

const ENDS: [End; 2] = [End { span: Duration::ZERO, number: 0 }, End { span: Duration::MAX, number: u64::MAX }];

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
                failed.push((name, if end.number == 0 { "zero" } else { "largest" }));
            }
        }
    }
    assert!(failed.is_empty(), "these rows panic or hang: {failed:?}");
}

const ROWS: &[Row] = &[
    ("now", |e| drive_alone(Record::default(), Instant::after_origin(e.span))),
    ("saved ceiling", |e| drive_alone(Record { ceiling: e.number, ..Record::default() }, NOW)),
    ("LeaseConfig::new", |e| compete(|config| *config = LeaseConfig::new(e.span))),
    ("term", |e| compete(|config| config.term = e.span)),
    ("retry", |e| compete(|config| config.retry = e.span)),
    ("renewals", |e| compete(|config| config.renewals = e.number as u32)),
    ("drift_one_in", |e| compete(|config| config.drift_one_in = e.number as u32)),
];

/// Lets a sole voter campaign for a few terms, and then sets the clock to `last`.
fn drive_alone(saved: Record, last: Instant) {
    let mut lease = Lease::new("a".parse().unwrap(), Life::new(1, 1), LeaseConfig::new(SECOND), saved, NOW);
    lease.set_roster("a".parse().unwrap());
    lease.campaign("name".into(), false);
    for now in (0..30).map(|tick| NOW + SECOND / 10 * tick).chain([last]) {
        lease.handle_timeout(now);
        while let Some(record) = lease.poll_save() {
            lease.handle_saved(now, record);
        }
    }
}

/// Lets one voter, and then three, compete for a name for three terms.
fn compete(change: impl FnOnce(&mut LeaseConfig)) {
    let mut config = LeaseConfig::new(SECOND / 10);
    change(&mut config);
    let until = NOW + config.term.clamp(SECOND / 100, SECOND * 10 * 365 * 86_400) * 3;
    for roster in ["a", "a,b,c"] {
        let nodes: Vec<NodeId> = roster.split(',').map(|name| name.parse().unwrap()).collect();
        let start = |node: &NodeId| Lease::new(node.clone(), Life::new(1, 1), config, Record::default(), NOW);
        let mut leases: Vec<Lease> = nodes.iter().map(start).collect();
        for lease in &mut leases {
            lease.set_roster(roster.parse().unwrap());
            lease.campaign("name".into(), false);
        }
        let mut now = NOW;
        let ends = (0..50_000).any(|_| {
            if let Some((from, (to, packet))) =
                nodes.iter().zip(&mut leases).find_map(|(node, lease)| Some((node, lease.poll_packet()?)))
            {
                leases[nodes.binary_search(&to).unwrap()].handle_packet(now, from, packet);
            } else if let Some((record, lease)) = leases.iter_mut().find_map(|lease| Some((lease.poll_save()?, lease)))
            {
                lease.handle_saved(now, record);
            } else {
                let lease = leases.iter_mut().min_by_key(|lease| lease.next_deadline()).unwrap();
                now = now.max(lease.next_deadline()).min(until);
                lease.handle_timeout(now);
            }
            assert!(leases.iter().filter_map(|lease| lease.term("name")).filter(|held| held.until > now).count() <= 1);
            now == until
        });
        assert!(ends, "{roster} are still busy after {:?}", now.since(NOW));
        for lease in &leases {
            _ = (lease.renewed_until(0), lease.renewed_until(u16::MAX));
        }
    }
}
