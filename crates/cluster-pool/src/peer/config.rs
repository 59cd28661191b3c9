//! A peer's settings, with their defaults and checks, and the limits that its queue and lanes derive from them.
//!
//! The reference of the agent's settings is generated from the comments of the fields, so each ends with its default
//! and its range. A new field also needs a rule in [`PeerConfig::check`] if some values cannot work, and a row in
//! `config/file.rs` of `cluster-manager` to be set from a file. The comments and the reasons in `check` spell out
//! `COUNT_MAX`, `ENTRY` (64) and `MESSAGE_LEN_LIMIT` (1 GiB), so they must change with them.

use std::time::Duration;

use cluster_failure::BackoffConfig;
use cluster_failure::breaker::BreakerConfig;

use super::queue::{Bounds, ENTRY, Overflow};
use crate::flow::key_order::KEYS_BYTES_MAX;
use crate::flow::read_budget::{ITEM_OVERHEAD, MESSAGE_LEN_LIMIT, MESSAGE_LEN_MAX};
use crate::message::{KEYED_LANE, LANES};

/// Settings of a [`Peer`](super::Peer).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PeerConfig {
    /// How many messages may be queued for one peer; with `overflow = "wait"`, that many of each priority, and as many
    /// with keys. With the default, only their size limits them.
    /// Default: `1048576`. Range: `1` to `1048576`.
    pub queue_len_max: usize,
    /// How many bytes may be queued for one peer; with `overflow = "wait"`, that many of each priority, and as many with
    /// keys. A message counts as its body and headers plus 64 bytes. One that is larger than the whole limit is queued
    /// alone. Raise this to absorb longer bursts.
    /// Default: `4 MiB`. Range: `64` or more.
    pub queue_bytes_max: usize,
    /// Extra room for messages from handlers, which would otherwise wait for a full queue that has not moved for a
    /// second. It prevents a deadlock if the receiver is waiting for those handlers. Beyond it, their messages are
    /// rejected.
    /// Default: `32 MiB`. Range: `0` or more.
    pub queue_reserve_bytes: usize,
    /// A message that has been queued for this long is dropped, even if its own time to live is longer.
    /// Default: `60s`. Range: above `0s`, up to `365d`.
    pub queue_age_max: Duration,
    /// What happens when the queue is full: old messages are dropped, the new one is rejected, or its sender waits
    /// (backpressure). With `wait`, each priority has the queue's limits to itself, and so have the items with keys.
    /// With `drop-oldest`, items with an order key are dropped last, whatever their priority, and only for another one.
    /// Default: `wait`. Range: `drop-oldest`, `refuse` or `wait`.
    pub overflow: Overflow,
    /// The largest body that is sent, and the largest reply that is read. To go above the default, also raise the
    /// receiver's [`ReadLimits`](crate::router::ReadLimits), or use a stream.
    /// Default: `64 MiB`. Range: `1` to `1 GiB`.
    pub message_len_max: usize,
    /// How many messages of one priority may be sent but not yet acknowledged. The default allows 5,000 a second at a
    /// round trip of 50 ms. If the receiver crashes, the outcome of up to this many is unknown.
    /// Default: `256`. Range: `1` to `1048576`.
    pub in_flight_len_max: usize,
    /// How many bytes of messages of one priority may be sent but not yet acknowledged. A larger message is sent alone.
    /// Default: `1 MiB`. Range: `0` or more.
    pub in_flight_bytes_max: usize,
    /// How many requests to one peer may be in flight, on all channels together. Further ones wait, at most until their
    /// deadlines. With the default, only their size limits them.
    /// Default: `1048576`. Range: `1` to `1048576`.
    pub requests_max: usize,
    /// How many bytes of requests to one peer may be in flight on each channel. Further ones wait, and a larger one is
    /// sent alone. Each counts as its size plus 1 KiB, unless `requests_max` is set. Requests from request handlers
    /// have a separate budget of twice this, beyond which they fail as [overloaded](crate::peer::PeerError::is_overloaded).
    /// Default: `32 MiB`. Range: `1` to `1 GiB`.
    pub request_bytes_max: usize,
    /// Delays between attempts to connect. Default 100 ms to 30 s.
    pub backoff: BackoffConfig,
    /// When to stop connecting for a while. Default: after five failures in a row, for 30 s or more.
    pub breaker: BreakerConfig,
    /// The streams that carry messages are closed after this long without one, so that the pool can count the link as
    /// idle.
    /// Default: `10s`. Range: above `0s`, up to `365d`.
    pub rest_after: Duration,
    /// Seeds the jitter of the delays, together with this process's boot id and the peer's name.
    pub seed: u64,
}

impl Default for PeerConfig {
    fn default() -> Self {
        Self {
            queue_len_max: COUNT_MAX,
            queue_reserve_bytes: 32 * 1024 * 1024,
            queue_bytes_max: 4 * 1024 * 1024,
            queue_age_max: Duration::from_secs(60),
            overflow: Overflow::Wait,
            message_len_max: MESSAGE_LEN_MAX,
            in_flight_len_max: 256,
            in_flight_bytes_max: 1024 * 1024,
            requests_max: COUNT_MAX,
            request_bytes_max: 32 * 1024 * 1024,
            backoff: BackoffConfig::reconnect(),
            breaker: BreakerConfig::dialling(),
            rest_after: Duration::from_secs(10),
            seed: 0,
        }
    }
}

/// An upper limit for durations: a year.
const SPAN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// An upper limit for counts. As `requests_max`, it stands for no limit.
pub(super) const COUNT_MAX: usize = 1 << 20;

/// A setting with which a peer cannot work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {value}: {reason}")]
pub struct PeerConfigError {
    /// The setting's name.
    pub field: &'static str,
    /// Its value.
    pub value: String,
    /// Why it is invalid.
    pub reason: &'static str,
}

impl PeerConfig {
    /// The defaults, which suit a cluster. Without membership, use [`standalone`](Self::standalone).
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// For a peer without membership, which learns only by dialling that its node is back: the breaker stays open for
    /// 30 s at a time. By default that grows to 5 min, unless [`note_alive`](super::Peer::note_alive) ends it.
    #[must_use]
    pub fn standalone() -> Self {
        let cool_down = Duration::from_secs(30);
        // As by default, it opens after five failures in a row or at a failure rate of a half, and allows one trial.
        let breaker = BreakerConfig::new(5, 0.5, cool_down, cool_down, 1).expect("these settings are valid");
        Self { breaker, ..Self::default() }
    }

    /// For heavy traffic: the queue holds 64 MiB.
    #[must_use]
    pub fn bulk() -> Self {
        Self { queue_bytes_max: 64 * 1024 * 1024, ..Self::default() }
    }

    /// Sets the maximum number of queued messages, and of their bytes.
    #[must_use]
    pub const fn with_queue(mut self, len_max: usize, bytes_max: usize) -> Self {
        self.queue_len_max = len_max;
        self.queue_bytes_max = bytes_max;
        self
    }

    /// Sets what happens to a message that finds the queue full.
    #[must_use]
    pub const fn with_overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = overflow;
        self
    }

    /// Sets the seed of the jitter.
    #[must_use]
    pub const fn with_seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Checks whether a peer can work with these settings.
    ///
    /// # Errors
    /// The first invalid setting, and what is wrong with it.
    pub fn check(&self) -> Result<(), PeerConfigError> {
        let wrong = |field, value: String, reason| Err(PeerConfigError { field, value, reason });
        if self.queue_len_max == 0 {
            return wrong("queue_len_max", "0".into(), "it must be at least 1, or nothing can be sent");
        }
        if !(1..=MESSAGE_LEN_LIMIT).contains(&self.message_len_max) {
            let value = self.message_len_max.to_string();
            return wrong("message_len_max", value, "it must be 1 to 1073741824: use a stream for larger payloads");
        }
        if self.queue_bytes_max < ENTRY {
            let value = self.queue_bytes_max.to_string();
            return wrong("queue_bytes_max", value, "it must be at least 64, the size counted for an empty message");
        }
        if !(1..=COUNT_MAX).contains(&self.requests_max) {
            let value = self.requests_max.to_string();
            return wrong("requests_max", value, "it must be 1 to 1048576: with 0 no request can be made");
        }
        if !(1..=MESSAGE_LEN_LIMIT).contains(&self.request_bytes_max) {
            return wrong("request_bytes_max", self.request_bytes_max.to_string(), "it must be 1 to 1073741824");
        }
        if !(1..=COUNT_MAX).contains(&self.in_flight_len_max) {
            let value = self.in_flight_len_max.to_string();
            return wrong("in_flight_len_max", value, "it must be 1 to 1048576: with 0 no message is sent");
        }
        if self.rest_after.is_zero() {
            return wrong("rest_after", "0s".into(), "it must be above zero, or a link is closed before it is used");
        }
        if self.queue_age_max.is_zero() {
            return wrong("queue_age_max", "0s".into(), "it must be above zero, or every message expires at once");
        }
        for (field, given) in [("queue_age_max", self.queue_age_max), ("rest_after", self.rest_after)] {
            if given > SPAN_MAX {
                return wrong(field, format!("{given:?}"), "it must be at most a year");
            }
        }
        if self.queue_len_max > COUNT_MAX {
            return wrong("queue_len_max", self.queue_len_max.to_string(), "it must be at most 1048576");
        }
        Ok(())
    }

    /// The limits on what is in flight on the lane with this index. Those of the keyed lane are fixed.
    ///
    /// The receiver does not check that window. But it pauses reading the keyed lane at 65,536 unreported outcomes
    /// (`UNREPORTED_MAX`), which is twice the `len` here. It also refuses items as overloaded if it has no memory for
    /// them, whatever the window is.
    pub(super) const fn window(&self, lane: usize) -> Window {
        // An item counts at least `ITEM_OVERHEAD`, 1 KiB, against its key, which gives the number.
        if lane == KEYED_LANE {
            return Window { len: KEYS_BYTES_MAX / ITEM_OVERHEAD, bytes: KEYS_BYTES_MAX };
        }
        Window { len: self.in_flight_len_max, bytes: self.in_flight_bytes_max }
    }

    /// The limits of the queue. Senders that wait get them for each lane, so that no priority waits for another.
    pub(super) const fn bounds(&self) -> Bounds {
        Bounds {
            len_max: self.queue_len_max,
            bytes_max: self.queue_bytes_max,
            age_max: self.queue_age_max,
            is_per_lane: matches!(self.overflow, Overflow::Wait),
        }
    }
}

/// How much may be in flight on one lane.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) len: usize,
    /// Counts only the bodies, as they were queued. Unlike a weight, it leaves out the headers and the overhead.
    pub(super) bytes: usize,
}

/// The names of the lanes in logs.
pub(super) const LANE_LABELS: [&str; LANES] = ["high", "normal", "low", "keyed"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_presets_are_as_documented() {
        let ordinary = PeerConfig::new();
        assert_eq!((ordinary.queue_len_max, ordinary.queue_bytes_max), (1_048_576, 4_194_304));
        assert_eq!((ordinary.message_len_max, ordinary.requests_max), (67_108_864, 1_048_576));
        assert_eq!([ordinary.request_bytes_max, ordinary.queue_reserve_bytes], [33_554_432; 2]);
        assert_eq!((ordinary.queue_age_max.as_secs(), ordinary.rest_after.as_secs()), (60, 10));
        let bulk = PeerConfig::bulk();
        assert_eq!((bulk.queue_len_max, bulk.queue_bytes_max), (1_048_576, 67_108_864));
        for config in [ordinary, bulk, PeerConfig::new().with_queue(1, ENTRY)] {
            assert_eq!(config.check(), Ok(()));
        }
        assert_eq!(crate::peer::Priority::ALL.map(|priority| LANE_LABELS[priority.index()]), ["high", "normal", "low"]);
    }

    /// Values at a limit are accepted, and those one beyond it are rejected with the setting's name.
    #[test]
    fn limits_are_as_documented() {
        let year = Duration::from_secs(31_536_000);
        let good = |change: fn(&mut PeerConfig, Duration)| {
            let mut config = PeerConfig::new();
            change(&mut config, year);
            assert_eq!(config.check(), Ok(()));
        };
        let bad = |field: &str, change: fn(&mut PeerConfig, Duration)| {
            let mut config = PeerConfig::new();
            change(&mut config, year);
            assert_eq!(config.check().unwrap_err().field, field);
        };
        good(|c, _| c.queue_len_max = 1);
        good(|c, _| c.queue_len_max = 1 << 20);
        bad("queue_len_max", |c, _| c.queue_len_max = 0);
        bad("queue_len_max", |c, _| c.queue_len_max = (1 << 20) + 1);
        good(|c, _| c.message_len_max = 1);
        good(|c, _| c.message_len_max = 1 << 30);
        bad("message_len_max", |c, _| c.message_len_max = (1 << 30) + 1);
        bad("message_len_max", |c, _| c.message_len_max = 0);
        good(|c, _| c.queue_bytes_max = ENTRY);
        bad("queue_bytes_max", |c, _| c.queue_bytes_max = ENTRY - 1);
        good(|c, _| c.in_flight_len_max = 1);
        good(|c, _| c.in_flight_len_max = 1 << 20);
        bad("in_flight_len_max", |c, _| c.in_flight_len_max = 0);
        bad("in_flight_len_max", |c, _| c.in_flight_len_max = (1 << 20) + 1);
        good(|c, _| c.requests_max = 1 << 20);
        bad("requests_max", |c, _| c.requests_max = (1 << 20) + 1);
        bad("requests_max", |c, _| c.requests_max = 0);
        good(|c, year| c.queue_age_max = year);
        good(|c, year| c.rest_after = year);
        bad("queue_age_max", |c, year| c.queue_age_max = year + Duration::from_nanos(1));
        bad("rest_after", |c, year| c.rest_after = year + Duration::from_nanos(1));
        bad("queue_age_max", |c, _| c.queue_age_max = Duration::ZERO);
        bad("rest_after", |c, _| c.rest_after = Duration::ZERO);
    }
}
