//! Finds the hosts that fail a clearly larger share of their calls than others do. Pure: time is an argument.
//!
//! A host's circuit breaker, in `health`, sees only failures in a row. It misses a host that serves reads and fails
//! writes. No fixed rate of errors tells such a host from a sound one, because requests may fail everywhere by design.
//! So a host is compared with the others, its *witnesses*, and is an *outlier* if chance does not explain the
//! difference.
//!
//! ```text
//! ordinary --clearly worse--> avoided --time--> on trial --32 successes--> watched
//!                             ^  ^---error, for twice as long--'              |
//!                             '-----------------------error-------------------'
//! ```
//!
//! Once a host is an outlier, weaker evidence avoids it again. It is ordinary as soon as that evidence is lacking, for
//! example because its witnesses fail under the load that they have taken over.
//!
//! The others may lack the capacity for an outlier's share, and a queue that ends in timeouts costs more calls than the
//! outlier fails. So it also gets calls while far more are open than when it was found.
//!
//! Only calls without a preferred host count, because only those give each host the same mix of requests.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_types::Instant;

use super::config::{AVOID_MAX, Rules};

/// The evidence that a host is worse than a witness: while the host had its last `errors` errors, it ended some number
/// of calls, and the witness had at most `witness_errors` in `witness_calls_factor` times as many.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    errors: usize,
    witness_errors: usize,
    witness_calls_factor: u64,
}

/// Any of these makes a host an outlier. Between equal hosts, chance gives each at fewer than one error in 10,000.
const CLEARLY_WORSE: [Evidence; 3] = [
    // The witness has long been sound.
    Evidence { errors: 8, witness_errors: 1, witness_calls_factor: 5 },
    // The client is new.
    Evidence { errors: 16, witness_errors: 0, witness_calls_factor: 1 },
    // Some calls fail everywhere.
    Evidence { errors: ERRORS_KEPT, witness_errors: 7, witness_calls_factor: 1 },
];

/// This keeps a host an outlier.
const STILL_WORSE: Evidence = Evidence { errors: 8, witness_errors: 3, witness_calls_factor: 1 };

const ERRORS_KEPT: usize = 32;

/// After this long without an error, the earlier ones belong to a fault that is over.
const FAULT_GAP: Duration = Duration::from_secs(60);

/// The successes that end a trial. If a tenth of a host's calls fail, it passes one trial in thirty.
const TRIAL_SUCCESSES: u32 = 32;

/// An outlier serves most of its calls, and is wanted back within ten seconds of its fault's end.
const DOUBLINGS_MAX: u32 = 3;

/// Calls are queueing up if twice the usual number are open, and this many more, which allows for chance.
const OPEN_CALLS_SLACK: usize = 4;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Ordinary,
    /// Stays after `until`, until a trial call succeeds.
    Avoided {
        until: Instant,
    },
    OnTrial {
        successes: u32,
    },
    /// It gets its full share.
    Watched,
}

/// The outcomes of one host's calls, and whether they make it an outlier.
#[derive(Debug, Default)]
pub(super) struct ErrorRate {
    /// The calls that have ended with a success or an error.
    calls: u64,
    /// The value of `calls` at each of the last errors, the latest first.
    errors: VecDeque<u64>,
    /// How many of those belong to the present fault.
    recent_errors: usize,
    last_error_at: Option<Instant>,
    phase: Phase,
    /// Avoidances since it last passed a trial.
    avoidances: u32,
    /// The calls that are open on all hosts together while none has a queue.
    usual_open_calls: usize,
    /// When the last call began, until a call ends.
    busy_since: Option<Instant>,
}

impl ErrorRate {
    /// The avoidances in a row, as long as no call has succeeded after the last.
    pub(super) const fn failures(&self) -> u32 {
        if matches!(self.phase, Phase::Avoided { .. }) { self.avoidances } else { 0 }
    }

    pub(super) fn avoided_for(&self, now: Instant) -> Option<Duration> {
        match self.phase {
            Phase::Avoided { until } if now < until => Some(until.since(now)),
            _ => None,
        }
    }

    pub(super) fn is_outlier(&self) -> bool {
        self.phase != Phase::Ordinary
    }

    /// On trial, a host gets one call at a time, but a long call hides it only for `rules.avoid`. `open_calls` are
    /// those of all hosts.
    pub(super) fn admits_call(&self, now: Instant, open_calls: usize, rules: &Rules) -> bool {
        match self.phase {
            Phase::Ordinary | Phase::Watched => true,
            _ if open_calls >= 2 * self.usual_open_calls + OPEN_CALLS_SLACK => true,
            Phase::Avoided { until } if now < until => false,
            Phase::Avoided { .. } | Phase::OnTrial { .. } => {
                self.busy_since.is_none_or(|since| now.since(since) >= rules.avoid)
            }
        }
    }

    pub(super) const fn begin_call(&mut self, now: Instant) {
        self.busy_since = Some(now);
    }

    pub(super) const fn end_call(&mut self) {
        self.busy_since = None;
    }

    pub(super) fn note_success(&mut self, now: Instant) {
        self.calls += 1;
        match self.phase {
            Phase::Avoided { until } if now >= until => self.phase = Phase::OnTrial { successes: 1 },
            Phase::OnTrial { successes } if successes + 1 < TRIAL_SUCCESSES => {
                self.phase = Phase::OnTrial { successes: successes + 1 };
            }
            Phase::OnTrial { .. } => (self.phase, self.avoidances) = (Phase::Watched, 0),
            Phase::Ordinary | Phase::Avoided { .. } | Phase::Watched => {}
        }
    }

    pub(super) fn note_error(&mut self, now: Instant) {
        if self.last_error_at.replace(now).is_some_and(|last| now.since(last) >= FAULT_GAP) {
            self.recent_errors = 0;
        }
        self.calls += 1;
        self.errors.truncate(ERRORS_KEPT - 1);
        self.errors.push_front(self.calls);
        self.recent_errors = ERRORS_KEPT.min(self.recent_errors + 1);
    }

    /// Whether this host is an outlier in comparison with that witness.
    pub(super) fn is_worse_than(&self, witness: &Self) -> bool {
        let holds = |evidence: &Evidence| {
            self.recent_errors >= evidence.errors && {
                let own_calls = self.calls - self.errors[evidence.errors - 1] + 1;
                witness.errors_in_last(own_calls * evidence.witness_calls_factor) <= evidence.witness_errors
            }
        };
        CLEARLY_WORSE.iter().any(holds) || self.is_outlier() && holds(&STILL_WORSE)
    }

    /// Begins an avoidance unless one is running: the errors of calls that were under way count once.
    pub(super) fn avoid(&mut self, now: Instant, open_calls: usize, rules: &Rules) {
        if self.avoided_for(now).is_none() {
            // The usual number follows a growing load, but slowly, because the open calls may include a queue.
            let usual_max = self.usual_open_calls + self.usual_open_calls / 8 + 1;
            self.usual_open_calls = if self.is_outlier() { open_calls.min(usual_max) } else { open_calls };
            let time = rules.avoid.saturating_mul(1 << self.avoidances.min(DOUBLINGS_MAX)).min(AVOID_MAX);
            self.phase = Phase::Avoided { until: now + time };
            self.avoidances = self.avoidances.saturating_add(1);
        }
    }

    pub(super) const fn make_ordinary(&mut self) {
        self.phase = Phase::Ordinary;
        self.avoidances = 0;
    }

    /// A host that has had fewer calls than this proves nothing, so it gets the worst result.
    fn errors_in_last(&self, calls: u64) -> usize {
        let count = |before| self.errors.iter().take_while(|error| **error > before).count();
        self.calls.checked_sub(calls).map_or(usize::MAX, count)
    }
}
