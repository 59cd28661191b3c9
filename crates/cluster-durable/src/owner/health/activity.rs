//! Counts a group's work on this node, and finds its rates and its busiest keys over tumbling windows.
//!
//! The monitor ends each window. A rate is the difference of the totals across a window, and the busiest keys come from
//! a heavy-hitters summary. Every request passes through here, so this file does no I/O and uses bounded memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// A key's count is too low by at most the total divided by this.
const KEYS_COUNTED: usize = 64;
const KEYS_SHOWN: usize = 5;

/// A key is shown only if it gets this many requests a second.
const SHOWN_FROM: f64 = 2.0;

/// The store is slow if its commits take this long on average, in two windows in a row.
const SLOW_COMMIT: Duration = Duration::from_secs(1);

/// With windows of five seconds, these are the last five minutes.
const WINDOWS_KEPT: usize = 60;

/// The counts since the node's start.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    /// This count includes reads and refused requests.
    pub(crate) requests: u64,
    /// The stored messages that have been applied.
    pub(crate) messages: u64,
    /// The runs of the handler, for requests and messages.
    pub(crate) runs: Timed,
    pub(crate) commits: Timed,
    /// The requests that have failed or were shed. A handler's rejection is no error.
    pub(crate) request_errors: u64,
    pub(crate) message_errors: u64,
    pub(crate) store_errors: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Timed {
    pub(crate) count: u64,
    pub(crate) time: Duration,
}

/// What has happened in one window. Rates are for a second.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rates {
    pub(crate) requests: f64,
    pub(crate) messages: f64,
    pub(crate) runs: f64,
    pub(crate) commits: f64,
    pub(crate) request_errors: f64,
    pub(crate) message_errors: f64,
    pub(crate) store_errors: f64,
    /// This time and the next are means, and `None` if the window had nothing to measure.
    pub(crate) run_time: Option<Duration>,
    pub(crate) commit_time: Option<Duration>,
    /// The busiest keys with their requests a second, in descending order.
    pub(crate) keys: Vec<(String, f64)>,
}

#[derive(Debug)]
pub(crate) struct Activity {
    pub(crate) totals: Totals,
    window_began: (Instant, Totals),
    /// The summary of Misra and Gries, which keeps every frequent key in fixed memory.
    keys: BTreeMap<String, u64>,
    last: Rates,
    /// The recent windows without their keys, the oldest first.
    history: VecDeque<Rates>,
    /// How many windows in a row had slow commits. A window without a commit is skipped.
    slow_windows: u32,
}

impl Timed {
    pub(crate) fn add(&mut self, time: Duration) {
        self.count += 1;
        self.time += time;
    }

    fn mean_since(self, before: Self) -> Option<Duration> {
        let count = self.count - before.count;
        (count > 0).then(|| self.time.saturating_sub(before.time).div_f64(count as f64))
    }
}

impl Activity {
    pub(crate) fn new(now: Instant) -> Self {
        let totals = Totals::default();
        Self {
            totals,
            window_began: (now, totals),
            keys: BTreeMap::new(),
            last: Rates::default(),
            history: VecDeque::new(),
            slow_windows: 0,
        }
    }

    pub(crate) fn handle_request(&mut self, key: &str) {
        self.totals.requests += 1;
        if let Some(count) = self.keys.get_mut(key) {
            *count += 1;
        } else if self.keys.len() < KEYS_COUNTED {
            self.keys.insert(key.to_owned(), 1);
        } else {
            self.keys.retain(|_, count| {
                *count -= 1;
                *count > 0
            });
        }
    }

    pub(crate) fn end_window(&mut self, now: Instant) {
        let totals = self.totals;
        let (began, before) = std::mem::replace(&mut self.window_began, (now, totals));
        let rate = |count: u64| count as f64 / (now - began).as_secs_f64().max(f64::EPSILON);
        let mut keys =
            Vec::from_iter(std::mem::take(&mut self.keys).into_iter().filter(|(_, count)| rate(*count) >= SHOWN_FROM));
        keys.sort_by_key(|(_, count)| Reverse(*count));
        self.last = Rates {
            requests: rate(totals.requests - before.requests),
            messages: rate(totals.messages - before.messages),
            runs: rate(totals.runs.count - before.runs.count),
            commits: rate(totals.commits.count - before.commits.count),
            request_errors: rate(totals.request_errors - before.request_errors),
            message_errors: rate(totals.message_errors - before.message_errors),
            store_errors: rate(totals.store_errors - before.store_errors),
            run_time: totals.runs.mean_since(before.runs),
            commit_time: totals.commits.mean_since(before.commits),
            keys: keys.into_iter().take(KEYS_SHOWN).map(|(key, count)| (key, rate(count))).collect(),
        };
        if self.history.len() == WINDOWS_KEPT {
            self.history.pop_front();
        }
        self.history.push_back(Rates { keys: Vec::new(), ..self.last });
        if let Some(time) = self.last.commit_time {
            self.slow_windows = if time >= SLOW_COMMIT { self.slow_windows.saturating_add(1) } else { 0 };
        }
    }

    /// The rates of the last complete window.
    pub(crate) const fn rates(&self) -> &Rates {
        &self.last
    }

    pub(crate) const fn history(&self) -> &VecDeque<Rates> {
        &self.history
    }

    pub(crate) const fn is_store_slow(&self) -> bool {
        self.slow_windows >= 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_key_is_found_among_any_number_of_others() {
        let now = Instant::now();
        let mut activity = Activity::new(now);
        for number in 0..6_500 {
            activity.handle_request(&if number % 10 == 9 { "busy".into() } else { number.to_string() });
            assert!(activity.keys.len() <= KEYS_COUNTED);
        }
        activity.end_window(now + Duration::from_secs(5));
        let Rates { requests, keys, .. } = activity.rates();
        assert!((requests - 1_300.0).abs() < 0.01 && keys.len() == 1 && keys[0].0 == "busy");
        // It has had 650, of which 6,500 / 65 may be missing.
        assert!((110.0..=130.0).contains(&keys[0].1), "{keys:?}");
    }

    #[test]
    fn one_slow_commit_does_not_make_a_store_slow() {
        let mut activity = Activity::new(Instant::now());
        let seen = [Some(3_000), Some(5), Some(1_000), None, Some(3_000), None, Some(999)].map(|millis| {
            millis.into_iter().for_each(|millis| activity.totals.commits.add(Duration::from_millis(millis)));
            activity.end_window(Instant::now());
            activity.is_store_slow()
        });
        assert_eq!(seen, [false, false, false, false, true, true, false]);
    }
}
