//! The benchmark's arithmetic. It needs no database driver, so its tests run with all others.

use std::ops::Range;
use std::time::Duration;

use cluster_manager::Fate;

use super::ledger::Ledger;

/// A recovery counts only if it was seen to last for this many seconds.
const STEADY_MIN: usize = 3;

/// After how many seconds goodput stays at 95 % of `before` or more, given that of each second.
pub(super) fn recovery(before: f64, seconds: &[f64]) -> Option<usize> {
    let steady = seconds.iter().rev().take_while(|goodput| **goodput >= 0.95 * before).count();
    (before > 0.0 && steady >= STEADY_MIN).then_some(seconds.len() - steady)
}

/// How much of `window` lies in at least one of the spans.
pub(super) fn covered(window: Range<Duration>, mut spans: Vec<Range<Duration>>) -> Duration {
    spans.sort_by_key(|span| span.start);
    let mut reached = window.start;
    let mut sum = Duration::ZERO;
    for span in spans {
        sum += span.end.min(window.end).saturating_sub(span.start.max(reached));
        reached = reached.max(span.end);
    }
    sum
}

/// Compares a stored counter with the outcomes of concurrent requests that each added 1 to it.
pub(super) fn audit(outcomes: impl IntoIterator<Item = Result<u64, Fate>>, stored: u64) -> Ledger {
    let mut ledger = Ledger::default();
    let mut values = Vec::new();
    for outcome in outcomes {
        match outcome {
            Ok(value) => values.push(value),
            Err(Fate::NotSent) => {}
            Err(_) => ledger.note_unknown(),
        }
    }
    values.sort_unstable();
    for value in values {
        ledger.note_acknowledged(value);
    }
    ledger.note_value(stored);
    ledger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_counts_from_the_last_relapse() {
        assert_eq!(recovery(100.0, &[0.0, 180.0, 94.0, 96.0, 100.0, 100.0]), Some(3));
        assert_eq!(recovery(100.0, &[100.0, 100.0, 0.0, 100.0]), None);
        assert_eq!(recovery(0.0, &[0.0; 5]), None);
    }

    #[test]
    fn spans_count_once_and_only_within_the_window() {
        let seconds = |span: Range<u64>| Duration::from_secs(span.start)..Duration::from_secs(span.end);
        let spans = [18..30, 0..5, 8..13, 11..12, 12..14, 31..32].map(seconds);
        assert_eq!(covered(seconds(10..20), spans.into()), Duration::from_secs(4 + 2));
    }

    #[test]
    fn the_audit_finds_lost_writes_and_refusals_that_were_applied() {
        for (outcomes, stored, lost, surplus) in [
            ([Ok(3), Ok(1), Err(Fate::MaybeDelivered)], 3, 0, 0),
            ([Ok(3), Ok(1), Err(Fate::MaybeDelivered)], 2, 1, 0),
            ([Ok(1), Ok(1), Err(Fate::MaybeDelivered)], 2, 1, 0),
            ([Ok(2), Ok(1), Err(Fate::NotSent)], 3, 0, 1),
        ] {
            let ledger = audit(outcomes, stored);
            assert_eq!((ledger.lost, ledger.applied_twice), (lost, surplus), "{outcomes:?}, {stored}");
        }
    }
}
