//! The messages whose last run has failed, with their errors, for operators and the metrics.
//!
//! The table is bounded and only informs: no retry depends on it. The store does not keep errors, so a new owner learns
//! each one at the message's next attempt.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::withdrawals::Scope;

const COUNT_MAX: usize = 10_000;
const ERROR_LEN_MAX: usize = 300;

/// A failure is forgotten when its next attempt is this much overdue. The message has then been deleted by hand, or
/// waits behind other due messages, whose lag the poller reports.
const GRACE: Duration = Duration::from_secs(120);

/// A message's shard, key and id.
type MessageName = (u32, String, Bytes);

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) at: Instant,
    /// How long before `at` the message was first due.
    pub(crate) age: Duration,
    /// When the next attempt should have ended.
    pub(crate) next_by: Instant,
    pub(crate) error: String,
}

#[derive(Debug, Default)]
pub(crate) struct Failures(BTreeMap<MessageName, Failure>);

impl Failures {
    pub(super) fn add(&mut self, name: MessageName, failure: Failure) {
        if self.0.len() < COUNT_MAX || self.0.contains_key(&name) {
            self.0.insert(name, Failure { error: failure.error.chars().take(ERROR_LEN_MAX).collect(), ..failure });
        }
    }

    pub(super) fn remove(&mut self, name: &MessageName) {
        self.0.remove(name);
    }

    /// Forgets the failures of a key's cancelled or erased messages, whose ids the `scope` covers.
    pub(super) fn withdraw(&mut self, shard: u32, key: &str, scope: &Scope) {
        if !self.0.is_empty() {
            // Appending a zero byte gives the next possible key.
            let of_key = (shard, key.to_owned(), Bytes::new())..(shard, format!("{key}\0"), Bytes::new());
            self.remove_within(of_key, scope);
        }
    }

    /// Forgets the failures of a shard that this node gives up.
    pub(super) fn close(&mut self, shard: u32) {
        let start = |shard| (shard, String::new(), Bytes::new());
        self.remove_within(start(shard)..start(shard + 1), &Scope::All);
    }

    fn remove_within(&mut self, range: Range<MessageName>, scope: &Scope) {
        let names = self.0.range(range).map(|(name, _)| name).filter(|(.., id)| scope.covers(id));
        Vec::from_iter(names.cloned()).iter().for_each(|name| self.remove(name));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, failure| now.saturating_duration_since(failure.next_by) < GRACE);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// How long ago the oldest failing message was first due.
    pub(crate) fn lag(&self, now: Instant) -> Duration {
        self.lag_without(now, |_| Duration::ZERO)
    }

    /// As [`lag`](Self::lag), without the time that `excused` gives for a message's id.
    pub(crate) fn lag_without(&self, now: Instant, excused: impl Fn(&Bytes) -> Duration) -> Duration {
        let lags =
            self.0.iter().map(|((.., id), failure)| (failure.age + (now - failure.at)).saturating_sub(excused(id)));
        lags.max().unwrap_or_default()
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.0.values().max_by_key(|failure| failure.at).map(|failure| failure.error.clone())
    }

    pub(crate) fn error(&self, name: &MessageName) -> Option<String> {
        Some(self.0.get(name)?.error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_goes_with_its_message_its_shard_or_its_time() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        let names = [(0, "k", "a"), (0, "k", "b"), (0, "k\0", "a"), (1, "k", "a"), (2, "k", "a")];
        for (seconds, (shard, key, id)) in (1..).zip(names) {
            let age = Duration::from_secs(seconds);
            failures
                .add((shard, key.into(), id.into()), Failure { at: now, age, next_by: now + age, error: id.into() });
        }
        let left = |failures: &Failures| Vec::from_iter(failures.0.values().map(|failure| failure.age.as_secs()));
        assert_eq!(failures.lag(now + Duration::from_secs(60)).as_secs(), 65);
        failures.withdraw(0, "k", &Scope::Only("b".into()));
        assert_eq!(left(&failures), [1, 3, 4, 5]);
        failures.withdraw(0, "k", &Scope::All);
        failures.close(1);
        assert_eq!(left(&failures), [3, 5]);
        failures.expire(now + GRACE + Duration::from_secs(4));
        assert_eq!(left(&failures), [5]);
    }
}
