//! Records without I/O whether the store answers a group's calls in time.
//!
//! A call is *prompt* if it succeeds within a quarter of the failure timeout. Any prompt call ends the *trouble* that
//! others have begun, so one damaged row or one long commit does not count against the way to the store.
//!
//! But polls stay prompt on a way that loses only *large* calls: long questions or answers, as with a wrong MTU, or commits.
//! So any timeout puts large calls in doubt, as does a commit that keeps failing, and a probe settles that. It tells the
//! way from the rows, because it writes none.

use std::time::Duration;

use tokio::time::Instant;

/// A request waits only this long for the call before its own, whatever the failure timeout.
const PROMPT_MAX: Duration = Duration::from_secs(2);

pub(super) const LARGE_CALLS_FAIL: &str = "the store cannot be reached by large calls or by commits, although small \
    calls pass: look for a wrong MTU between this node and the store, for a locked table, or for what holds up its commits";

pub(crate) struct Responsiveness {
    limit: Duration,
    last_prompt: Option<Instant>,
    trouble: Option<Trouble>,
    large_calls: LargeCalls,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LargeCalls {
    Trusted,
    Doubted,
    /// No probe has succeeded since the first began at this time.
    Probed(Instant),
}

/// The calls that have ended since the last prompt one.
struct Trouble {
    since: Instant,
    /// What was wrong with the last of them.
    problem: String,
}

impl Responsiveness {
    pub(super) fn new(pause_budget: Duration) -> Self {
        Self {
            limit: PROMPT_MAX.min(pause_budget / 4),
            last_prompt: None,
            trouble: None,
            large_calls: LargeCalls::Trusted,
        }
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

    pub(crate) fn doubt_large_calls(&mut self) {
        if self.large_calls == LargeCalls::Trusted {
            self.large_calls = LargeCalls::Doubted;
        }
    }

    /// Whether a large probe is to begin now. It would tell nothing while small calls fail too.
    pub(super) fn poll_large_probe(&mut self, now: Instant) -> bool {
        let is_due = self.large_calls != LargeCalls::Trusted && self.trouble.is_none();
        if is_due && self.large_calls == LargeCalls::Doubted {
            self.large_calls = LargeCalls::Probed(now);
        }
        is_due
    }

    pub(super) const fn handle_large_success(&mut self) {
        self.large_calls = LargeCalls::Trusted;
    }

    /// Whether small calls pass, while a large one has been missing for longer than a prompt one takes.
    pub(super) fn loses_only_large_calls(&self, now: Instant) -> bool {
        // Hanging commits time out in step with the probe, so the last call that has ended may be one of them.
        let do_small_calls_pass = self.trouble.is_none() || self.is_prompt(now, Duration::ZERO);
        do_small_calls_pass && self.misses_large_call(now)
    }

    fn misses_large_call(&self, now: Instant) -> bool {
        matches!(self.large_calls, LargeCalls::Probed(since) if now - since > self.limit)
    }

    /// What is wrong with the calls, if that has lasted for at least `span`, or with large ones.
    pub(crate) fn problem(&self, now: Instant, span: Duration) -> Option<String> {
        let lasting = self.trouble.as_ref().filter(|trouble| now - trouble.since >= span);
        let problem = lasting.map(|trouble| trouble.problem.clone());
        problem.or_else(|| self.misses_large_call(now).then(|| LARGE_CALLS_FAIL.into()))
    }

    /// Whether prompt answers keep coming, if a call begins at most `pause` after the end of the last.
    pub(crate) fn is_prompt(&self, now: Instant, pause: Duration) -> bool {
        self.last_prompt.is_some_and(|at| now - at <= pause + self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    /// What a probe finds that fails after five seconds, just as another call times out.
    fn blames_large_calls(last_prompt_after: Duration) -> bool {
        let (mut calls, began) = (Responsiveness::new(4 * S), Instant::now());
        calls.doubt_large_calls();
        assert!(calls.poll_large_probe(began));
        calls.handle_call(began + last_prompt_after, Duration::ZERO, None);
        calls.handle_call(began + 5 * S, 5 * S, Some("no answer"));
        calls.loses_only_large_calls(began + 5 * S)
    }

    #[test]
    fn a_timeout_between_two_prompt_polls_does_not_hide_that_large_calls_are_lost() {
        assert!(blames_large_calls(5 * S - S / 4));
    }

    #[test]
    fn large_calls_are_not_blamed_once_the_polls_have_stopped_too() {
        assert!(!blames_large_calls(Duration::ZERO));
        assert!(!blames_large_calls(3 * S));
    }
}
