//! Records without I/O whether the store answers a group's calls in time.
//!
//! A call is *prompt* if it succeeds within a quarter of the pause budget. Any prompt call ends the *trouble* that
//! others have begun, so one damaged row or one long commit does not count against the way to the store.

use std::time::Duration;

use tokio::time::Instant;

/// A request waits only this long for the call before its own, whatever the pause budget.
const PROMPT_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Responsiveness {
    limit: Duration,
    last_prompt: Option<Instant>,
    trouble: Option<Trouble>,
}

/// The calls that have ended since the last prompt one.
#[derive(Clone)]
pub(crate) struct Trouble {
    pub(crate) since: Instant,
    /// What was wrong with the last of them.
    pub(crate) problem: String,
}

impl Responsiveness {
    pub(super) fn new(pause_budget: Duration) -> Self {
        Self { limit: PROMPT_MAX.min(pause_budget / 4), last_prompt: None, trouble: None }
    }

    pub(super) fn handle_call(&mut self, now: Instant, took: Duration, failure: Option<&str>) {
        if failure.is_none() && took <= self.limit {
            self.last_prompt = Some(now);
            self.trouble = None;
            return;
        }
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        let problem = failure.map_or_else(|| format!("the store takes {took:.1?} to answer"), str::to_owned);
        self.trouble = Some(Trouble { since, problem });
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.trouble.clone()
    }

    /// Whether prompt answers keep coming, if a call begins at most `pause` after the end of the last.
    pub(crate) fn is_prompt(&self, now: Instant, pause: Duration) -> bool {
        self.last_prompt.is_some_and(|at| now - at <= pause + self.limit)
    }
}
