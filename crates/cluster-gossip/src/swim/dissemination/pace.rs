//! When news is gossiped: with the next tick, or at once.

use std::time::Duration;

use cluster_types::Instant;

/// How long votes for a verdict on evidence wait for each other, so that the votes on several crashes are sent
/// together.
const SOON: Duration = Duration::from_millis(2);

/// How soon the next tick comes when verdicts are at stake. The pause then doubles with each tick, up to the usual one,
/// so that members that missed the first messages do not wait longer than the verdict took.
const FIRST_TICK: Duration = Duration::from_millis(5);

/// How many members must be told at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// None: the next tick will do.
    NextTick,
    /// As many as a tick reaches.
    Fanout,
    /// As many, and soon again if there is more: a verdict is waiting for two votes, or must be overtaken.
    Repeat,
    /// All linked members.
    AllLinks,
}

#[derive(Debug)]
pub(crate) struct Pace {
    interval: Duration,
    next_tick: Instant,
    /// The pause before the next tick but one; `None` for the usual one.
    pause: Option<Duration>,
    /// Of the news that the present input has caused.
    urgency: Urgency,
    /// News of these two urgencies waits until then, so that several pieces are sent together.
    fanout_after: Instant,
    repeat_after: Instant,
}

impl Pace {
    pub(crate) const fn new(now: Instant, interval: Duration) -> Self {
        let (urgency, repeat_after) = (Urgency::NextTick, Instant::ORIGIN);
        Self { interval, next_tick: now, pause: None, urgency, fanout_after: now, repeat_after }
    }

    pub(crate) const fn next_tick(&self) -> Instant {
        self.next_tick
    }

    /// Whether a tick is due. If so, the next one is scheduled.
    pub(crate) fn take_tick(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_tick;
        if is_due {
            let pause = self.pause.unwrap_or(self.interval).min(self.interval);
            self.pause = Some(pause * 2).filter(|next| *next < self.interval);
            self.next_tick = now + pause;
        }
        is_due
    }

    pub(crate) fn tick_by(&mut self, at: Instant) {
        self.next_tick = self.next_tick.min(at);
    }

    pub(crate) const fn rest_until(&mut self, at: Instant) {
        self.next_tick = at;
    }

    /// Makes the next ticks come soon. If members die one after the other, the ticks are not sped up again before they
    /// are back at their usual pace.
    pub(crate) fn speed_up(&mut self, now: Instant) {
        // There are no ticks without news, however fast the last ones were.
        if self.pause.is_none() || self.next_tick <= now {
            (self.pause, self.next_tick) = (Some(FIRST_TICK * 2), now + FIRST_TICK);
        }
    }

    pub(crate) fn raise_urgency(&mut self, urgency: Urgency) {
        self.urgency = self.urgency.max(urgency);
    }

    /// Leaves ordinary news to the tick.
    pub(crate) fn defer_to_tick(&mut self) {
        if self.urgency == Urgency::Fanout {
            self.urgency = Urgency::NextTick;
        }
    }

    /// How urgent the news of an input is. The news of one crash is passed on at once, from member to member; if more
    /// keeps coming, it waits for an early tick.
    pub(crate) fn take_urgency(&mut self, now: Instant) -> Urgency {
        let urgency = std::mem::replace(&mut self.urgency, Urgency::NextTick);
        let (not_before, pause) = match urgency {
            Urgency::NextTick | Urgency::AllLinks => return urgency,
            Urgency::Fanout => (&mut self.fanout_after, self.interval / 2),
            Urgency::Repeat => (&mut self.repeat_after, SOON),
        };
        if now < *not_before {
            self.next_tick = self.next_tick.min(*not_before);
            return Urgency::NextTick;
        }
        *not_before = now + pause;
        urgency
    }
}
