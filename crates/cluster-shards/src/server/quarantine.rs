//! Lets a request back off that breaks its shard again and again. Pure: `now` is an argument.
//!
//! Each failure takes the whole shard out of service for a load. Only a caller knows the key, so it marks a request as a
//! suspect once one like it has failed. If that fails too, it is refused for many times as long as the outage that it
//! causes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::wire::Suspect;

/// The first pause, and each later one, in outages.
const FIRST_PAUSE: u32 = 8;
const LATER_PAUSE: u32 = 32;

/// The longest pause, and how long a request is remembered after it, in failure timeouts.
const BUDGETS_MAX: u32 = 64;

/// With more, the cause is hardly in the requests.
const REQUESTS_MAX: usize = 1_024;

/// A suspect of a shard.
type Request = (u32, Suspect);

#[derive(Debug)]
pub(super) struct Quarantine {
    longest: Duration,
    refused_until: BTreeMap<Request, Instant>,
}

impl Quarantine {
    pub(super) fn new(pause_budget: Duration) -> Self {
        Self { longest: BUDGETS_MAX * pause_budget, refused_until: BTreeMap::new() }
    }

    pub(super) fn handle_failure(&mut self, now: Instant, request: Request, outage: Duration) {
        self.refused_until.retain(|_, until| now < *until + self.longest);
        let outages = match self.refused_until.contains_key(&request) {
            true => LATER_PAUSE,
            false if self.refused_until.len() < REQUESTS_MAX => FIRST_PAUSE,
            false => return,
        };
        self.refused_until.insert(request, now + outage.saturating_mul(outages).min(self.longest));
    }

    pub(super) fn handle_success(&mut self, request: Request) {
        self.refused_until.remove(&request);
    }

    /// For how much longer a request is refused.
    pub(super) fn pause(&self, now: Instant, request: Request) -> Option<Duration> {
        self.refused_until.get(&request).filter(|until| now < **until).map(|until| *until - now)
    }

    pub(super) fn problem(&self, now: Instant) -> Option<String> {
        let ((shard, _), _) = self.refused_until.iter().find(|(_, until)| now < **until)?;
        Some(format!(
            "shard {shard}: a request keeps failing and making it load again, and is refused for now: see the log"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn a_request_is_refused_for_many_outages_until_it_succeeds_and_no_other_is() {
        let now = Instant::now();
        let request = (7, Suspect(1));
        let mut quarantine = Quarantine::new(S);
        let mut fail = |outage| {
            quarantine.handle_failure(now, request, outage);
            quarantine.pause(now, request)
        };
        assert_eq!([S, S, 30 * S].map(&mut fail), [8 * S, 32 * S, 64 * S].map(Some));
        assert_eq!([(7, Suspect(2)), (8, Suspect(1))].map(|other| quarantine.pause(now, other)), [None; 2]);
        assert_eq!(quarantine.pause(now + 64 * S, request), None);
        quarantine.handle_success(request);
        quarantine.handle_failure(now, request, S);
        assert_eq!(quarantine.pause(now, request), Some(8 * S));
    }
}
