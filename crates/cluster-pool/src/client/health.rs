//! The circuit breaker of one host, which the outcomes of its calls drive. Pure: time is an argument.
//!
//! ```text
//! healthy --failure--> avoided --time--> on trial --success--> healthy
//!                         ^-----failure, for twice as long--'
//! ```
//!
//! Each row of the table of hosts has a [`Health`]. The table calls [`Health::begin_call`] for each call, and gives the
//! returned [`CallStart`] back with the outcome. One fault often ends many calls, and must count once. So a failure is
//! ignored if it is *stale*, which means that an avoidance has begun or been lifted since its call began.
//!
//! Apart from this, a host is *stalled* while several open calls get no answer. `outlier` finds the hosts that fail
//! only some of their calls.
//!
//! A call that prefers a stalled or avoided host goes to a *substitute*, which may be unable to serve it, as a follower
//! is for its leader. So the preferred host learns how those calls end, and gets them back if they keep failing.
//!
//! An outcome that takes `failures` back to 0 counts as the host's recovery; see [`Health::allow_trial`].
//!
//! The first avoidance lasts for `rules.avoid` (1 s by default), and none for longer than [`AVOID_MAX`] (a minute). An
//! avoided host still gets calls if no other can. Their failures do not prolong the avoidance, and their successes lift
//! it.

use std::time::Duration;

use cluster_sites::planted;
use cluster_types::Instant;

use super::config::{AVOID_MAX, Rules};
use super::report::AvoidReason;

/// One error may be the request's fault, so a host is avoided only after this many in a row.
const ERRORS_MAX: u32 = 5;

/// A caller with a shorter timeout proves little about the host.
const LONG_TIMEOUT: Duration = Duration::from_secs(1);

/// Calls that are given up count only against a host that has owed an answer for this long.
const SILENCE_MIN: Duration = Duration::from_millis(250);

/// The time between two calls to a host that [looks stuck](Health::is_stalled).
const STALLED_CALL_PAUSE: Duration = Duration::from_secs(1);

/// This many failures in a row show that substitutes cannot serve the calls that prefer a host.
const SUBSTITUTE_FAILURES_MAX: u32 = 3;

/// What a call has shown about its host; see [`ManagedConnection::track`](super::ManagedConnection::track).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallOutcome {
    /// The host has served the call. It is no longer avoided.
    Succeeded,
    /// The host has failed or refused the call. The client avoids it after five in a row, or if it fails clearly more
    /// calls than other hosts.
    Failed,
    /// No answer came within this timeout. Unless the host has served another call meanwhile, a timeout of a second or
    /// more makes the client avoid it, and a shorter one counts as [`Abandoned`](Self::Abandoned). Every timeout counts
    /// as an error when hosts are compared.
    TimedOut(Duration),
    /// The caller gave up. If the host has served no call meanwhile, and has owed an answer for 250 ms, this counts as
    /// [`Failed`](Self::Failed).
    Abandoned,
    /// The link ended under the call. The client avoids the host.
    LinkLost,
    /// The call says nothing about the host, as after the caller's own mistake.
    Inconclusive,
}

/// The state of a host when a call began, by which a stale outcome is recognised.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallStart {
    generation: u64,
    /// The host's successes by then, which show whether it has served other calls meanwhile.
    successes: u64,
    was_avoided: bool,
    at: Instant,
}

/// A period in which the host is avoided. After `until`, the host is on trial.
#[derive(Debug, Clone, Copy)]
struct Avoidance {
    reason: AvoidReason,
    since: Instant,
    until: Instant,
    /// The next trial is not due before this, which is `rules.avoid` after the last one began.
    next_trial: Instant,
}

/// The calls that a host has been given since it last answered, or had no work.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    calls: usize,
    first_at: Instant,
    last_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Health {
    /// Stays after its time is over, until a call succeeds.
    avoidance: Option<Avoidance>,
    /// Avoidances since the last success. The next one lasts `rules.avoid` times 2 to this power, so setting it to 1
    /// forgets all but one.
    failures: u32,
    /// Calls that have failed since the last success, up to [`ERRORS_MAX`].
    errors_in_a_row: u32,
    /// Rises when an avoidance begins or is lifted, so that one event counts once however many calls it ends.
    generation: u64,
    successes: u64,
    /// When the first call after the last success began.
    unanswered_since: Option<Instant>,
    backlog: Option<Backlog>,
    /// How long the last successful call took.
    last_call_time: Duration,
    /// The calls that have failed in a row at substitutes, since this host's last success or early trial.
    substitute_failures: u32,
}

impl Health {
    pub(super) const fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) const fn errors_in_a_row(&self) -> u32 {
        self.errors_in_a_row
    }

    pub(super) fn reason(&self) -> Option<AvoidReason> {
        self.avoidance.map(|avoidance| avoidance.reason)
    }

    pub(super) fn avoided_for(&self, now: Instant) -> Option<Duration> {
        self.avoidance.filter(|avoidance| now < avoidance.until).map(|avoidance| avoidance.until.since(now))
    }

    /// Whether the host is healthy, or its next trial is due.
    pub(super) fn admits_call(&self, now: Instant) -> bool {
        self.avoidance.is_none_or(|avoidance| now >= avoidance.until.max(avoidance.next_trial))
    }

    /// Whether the host looks stuck although no call has timed out yet. Its calls may only be long, so it still gets
    /// one now and then, which can clear it.
    pub(super) fn is_stalled(&self, now: Instant, calls_open: usize) -> bool {
        self.backlog.is_some_and(|Backlog { calls, first_at, last_at }| {
            calls.min(calls_open) >= ERRORS_MAX as usize
                && now.since(first_at) >= SILENCE_MIN
                && now.since(last_at) < STALLED_CALL_PAUSE
        })
    }

    /// Whether a call that prefers this host should go to it although it is stalled: its open calls are not overdue by
    /// the measure of its last one, or substitutes fail such calls.
    pub(super) fn is_worth_waiting_for(&self, now: Instant) -> bool {
        let is_on_time = |backlog: Backlog| now.since(backlog.first_at) < self.last_call_time + SILENCE_MIN;
        self.backlog.is_some_and(is_on_time) || self.substitute_failures >= SUBSTITUTE_FAILURES_MAX
    }

    /// Notes how a call has ended that preferred this host but went to another. If such calls keep failing, an
    /// avoidance for errors gives way to a trial. Failed trials demand a longer run of them, so that requests that fail
    /// everywhere send few calls to a broken host.
    pub(super) fn handle_substitute_outcome(&mut self, now: Instant, outcome: CallOutcome) {
        match outcome {
            CallOutcome::Succeeded => self.substitute_failures = 0,
            CallOutcome::Failed => self.substitute_failures = self.substitute_failures.saturating_add(1),
            _ => return,
        }
        if let Some(avoidance @ Avoidance { reason: AvoidReason::Errors, .. }) = &mut self.avoidance
            && self.substitute_failures >= SUBSTITUTE_FAILURES_MAX.max(self.failures)
        {
            avoidance.until = avoidance.until.min(now);
            avoidance.next_trial = now;
            self.substitute_failures = 0;
        }
    }

    /// Notes a new call, which is the trial if one is due. `calls_open` does not include it.
    pub(super) fn begin_call(&mut self, now: Instant, calls_open: usize, rules: &Rules) -> CallStart {
        self.backlog = Some(match self.backlog {
            Some(backlog) if calls_open > 0 => {
                Backlog { calls: backlog.calls.saturating_add(1), last_at: now, ..backlog }
            }
            _ => Backlog { calls: 1, first_at: now, last_at: now },
        });
        let was_avoided = self.avoided_for(now).is_some();
        if let Some(avoidance) = self.avoidance.as_mut().filter(|_| !was_avoided) {
            avoidance.next_trial = now + rules.avoid;
        }
        self.unanswered_since.get_or_insert(now);
        CallStart { generation: self.generation, successes: self.successes, was_avoided, at: now }
    }

    /// Judges the host by the outcome of a call. The order of the arms is their precedence.
    pub(super) fn handle_outcome(&mut self, now: Instant, start: CallStart, outcome: CallOutcome, rules: &Rules) {
        let is_stale = start.generation != self.generation;
        let has_served_others = start.successes != self.successes;
        let is_silent = self.unanswered_since.is_some_and(|since| now.since(since) >= SILENCE_MIN);
        if matches!(outcome, CallOutcome::Succeeded | CallOutcome::Failed) {
            self.backlog = None;
        }
        match outcome {
            CallOutcome::Succeeded => {
                self.successes += 1;
                self.unanswered_since = None;
                self.last_call_time = now.since(start.at);
                self.substitute_failures = 0;
                // Even a stale success lifts an avoidance for errors. A host may fail calls faster than it serves
                // others, so that its errors only seem to have come in a row.
                if !is_stale || self.reason() == Some(AvoidReason::Errors) {
                    self.restore();
                }
            }
            CallOutcome::Inconclusive => {}
            _ if planted!(ClientLoadsOneHost) && outcome != CallOutcome::Abandoned => {
                self.avoid(now, AvoidReason::Errors, rules)
            }
            // The host has been judged for this fault already.
            _ if is_stale || start.was_avoided => {}
            CallOutcome::LinkLost => self.avoid(now, AvoidReason::LinkLost, rules),
            CallOutcome::Failed => self.count_error(now, AvoidReason::Errors, rules),
            CallOutcome::TimedOut(_) | CallOutcome::Abandoned if has_served_others => {}
            CallOutcome::TimedOut(timeout) if timeout >= LONG_TIMEOUT => self.avoid(now, AvoidReason::NoAnswer, rules),
            CallOutcome::TimedOut(_) | CallOutcome::Abandoned if is_silent => {
                self.count_error(now, AvoidReason::NoAnswer, rules)
            }
            CallOutcome::TimedOut(_) | CallOutcome::Abandoned => {}
        }
    }

    /// Avoids the host, unless it is avoided already: dials go on during an avoidance, and must not prolong it.
    pub(super) fn handle_failed_dial(&mut self, now: Instant, rules: &Rules) {
        if planted!(ClientAvoidsRestartedHost) {
            self.failures = u32::BITS;
        }
        if self.avoided_for(now).is_none() {
            self.avoid(now, AvoidReason::Unreachable, rules);
        }
    }

    /// Notes a successful dial. A stuck server completes handshakes too, so this does not restore the host. It only
    /// shortens an avoidance for being unreachable, and gives a new process a clean record, unless the application has
    /// marked the node with `mark_node_unhealthy`. `is_new_process` says that another node or life has answered than
    /// the table knew at this address.
    pub(super) fn handle_connected(&mut self, is_new_process: bool, rules: &Rules) {
        match &mut self.avoidance {
            _ if planted!(ClientAvoidsRestartedHost) => {}
            Some(Avoidance { reason: AvoidReason::Marked, .. }) => {}
            _ if is_new_process => *self = Self { generation: self.generation + 1, ..Self::default() },
            Some(avoidance @ Avoidance { reason: AvoidReason::Unreachable, .. }) => {
                avoidance.until = avoidance.until.min(avoidance.since + rules.avoid);
                self.failures = 1;
            }
            _ => {}
        }
    }

    /// Cuts an avoidance short, unless the application has asked for it. The table calls this for all hosts when the
    /// first one recovers after all had failed.
    pub(super) fn allow_trial(&mut self, now: Instant) {
        if let Some(avoidance) = self.avoidance.as_mut().filter(|avoidance| avoidance.reason != AvoidReason::Marked) {
            avoidance.until = avoidance.until.min(now);
            self.failures = 1;
        }
    }

    /// Begins an avoidance, twice as long as the last one.
    pub(super) fn avoid(&mut self, now: Instant, reason: AvoidReason, rules: &Rules) {
        let factor = 1u32.checked_shl(self.failures).unwrap_or(u32::MAX);
        let until = now + rules.avoid.saturating_mul(factor).min(AVOID_MAX);
        self.avoidance = Some(Avoidance { reason, since: now, until, next_trial: now });
        self.failures = self.failures.saturating_add(1);
        self.generation += 1;
    }

    /// Avoids the host if this error is one too many, or has ended its trial.
    fn count_error(&mut self, now: Instant, reason: AvoidReason, rules: &Rules) {
        self.errors_in_a_row = ERRORS_MAX.min(self.errors_in_a_row + 1);
        let is_on_trial = self.avoidance.is_some();
        if is_on_trial || self.errors_in_a_row == ERRORS_MAX {
            self.avoid(now, reason, rules);
        }
    }

    fn restore(&mut self) {
        self.generation += u64::from(self.avoidance.take().is_some());
        self.failures = 0;
        self.errors_in_a_row = 0;
    }
}
