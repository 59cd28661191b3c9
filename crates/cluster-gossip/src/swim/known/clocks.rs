//! Wall clocks. No verdict depends on them, but certificates and incarnations do. Every ack carries its sender's clock,
//! so a node can tell that its own is wrong long before that does harm.

use std::fmt;

use cluster_types::{Incarnation, Instant};

use super::contact::Contact;
use crate::swim::Swim;

/// Clocks that differ by more seconds than this are reported.
const TOLERATED_S: u64 = 60;

/// How far one wall clock is ahead of another. Displayed as `90 s ahead of` or `90 s behind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset {
    /// In seconds, negative if it is behind. Accurate to two seconds and the latency of the path.
    pub ahead_s: i64,
}

impl ClockOffset {
    fn if_notable(ahead_s: i64) -> Option<Self> {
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

    fn seconds_ahead(self, member: &Contact) -> Option<i64> {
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

impl Swim {
    /// Sets the wall clock, in milliseconds since 1970.
    ///
    /// No member admits a node whose incarnation is more than a day in the future. If this node has not met any member,
    /// it takes a new incarnation from the corrected clock.
    pub fn set_wall_clock(&mut self, now: Instant, unix_ms: u64) {
        let clock = &mut self.wall_clock;
        clock.origin_ms = unix_ms.saturating_sub(millis(now));
        clock.latest_origin_ms = clock.latest_origin_ms.max(clock.origin_ms);
        if self.view.len() == 0 && self.links.is_empty() && !self.own.incarnation.is_plausible(unix_ms) {
            self.wall_clock = WallClock::new(self.wall_clock.origin_ms);
            self.own.incarnation = Incarnation::from_unix_ms(unix_ms);
            self.publish_own_withdrawing(true);
        }
    }

    /// How far this node's clock is from those of its subjects, if most of them differ from it by more than a minute.
    #[must_use]
    pub fn clock_offset(&self) -> Option<ClockOffset> {
        let subjects = self.plan.neighbours().into_iter().filter(|node| self.observes(node));
        let theirs = subjects.filter_map(|node| self.wall_clock.seconds_ahead(self.view.contact(&node)?));
        let ahead: Vec<i64> = theirs.map(i64::saturating_neg).collect();
        let mut notable: Vec<ClockOffset> = ahead.iter().copied().filter_map(ClockOffset::if_notable).collect();
        notable.sort_unstable();
        (notable.len() * 2 > ahead.len()).then(|| notable[notable.len() / 2])
    }
}
