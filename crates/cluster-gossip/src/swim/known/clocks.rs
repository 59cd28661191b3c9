//! Wall clocks. No verdict depends on them, but certificates and incarnations do. Every ack carries its sender's clock,
//! so a node can tell that its own is wrong long before that does harm.

use std::fmt;

use cluster_types::Instant;

use super::contact::Contact;

/// Clocks that differ by more seconds than this are reported.
const TOLERATED_S: u64 = 60;

/// How far one wall clock is ahead of another. Displayed as `90 s ahead of` or `90 s behind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset {
    /// In seconds, negative if it is behind. Accurate to two seconds and the latency of the path.
    pub ahead_s: i64,
}

impl ClockOffset {
    pub(crate) fn if_notable(ahead_s: i64) -> Option<Self> {
        (ahead_s.unsigned_abs() > TOLERATED_S).then_some(Self { ahead_s })
    }
}

impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s {}", self.ahead_s.unsigned_abs(), if self.ahead_s < 0 { "behind" } else { "ahead of" })
    }
}

/// This node's wall clock, as its reading at [`Instant::ORIGIN`] in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WallClock {
    origin_ms: u64,
    /// The same if the clock had never been set back.
    latest_origin_ms: u64,
}

impl WallClock {
    pub(crate) const fn new(origin_ms: u64) -> Self {
        Self { origin_ms, latest_origin_ms: origin_ms }
    }

    pub(crate) fn set(&mut self, now: Instant, unix_ms: u64) {
        self.origin_ms = unix_ms.saturating_sub(millis(now));
        self.latest_origin_ms = self.latest_origin_ms.max(self.origin_ms);
    }

    pub(crate) const fn forget_steps_back(&mut self) {
        self.latest_origin_ms = self.origin_ms;
    }

    pub(crate) fn unix_s(self, now: Instant) -> u64 {
        self.origin_ms.saturating_add(millis(now)) / 1_000
    }

    /// The earliest time that the clocks of most members may show, given this one's offset from them.
    pub(crate) fn others_unix_ms(self, now: Instant, offset: Option<ClockOffset>) -> u64 {
        let ahead_s = offset.map_or(0, |offset| offset.ahead_s);
        self.unix_s(now).saturating_sub_signed(ahead_s).saturating_sub(TOLERATED_S).saturating_mul(1_000)
    }

    /// How far a member's clock is from this one, if by more than a minute.
    pub(crate) fn offset_of(self, member: &Contact) -> Option<ClockOffset> {
        self.seconds_ahead(member).and_then(ClockOffset::if_notable)
    }

    pub(crate) fn seconds_ahead(self, member: &Contact) -> Option<i64> {
        Some(member.origin_unix_s?.saturating_sub_unsigned(self.origin_ms / 1_000))
    }

    /// The time by which claims from an impossible future are recognised. A step back proves nothing about others.
    pub(crate) fn latest_unix_ms(self, now: Instant) -> u64 {
        self.latest_origin_ms.saturating_add(millis(now))
    }
}

fn millis(now: Instant) -> u64 {
    u64::try_from(now.since_origin().as_millis()).unwrap_or(u64::MAX)
}
