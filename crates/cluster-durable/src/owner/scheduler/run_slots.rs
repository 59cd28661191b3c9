//! Limits how many messages run at once. A running message holds a *slot*, which must be released exactly once.
//!
//! Half of the slots are *common*, and go to the ready keys in the order of their arrival. The other half is *reserved*
//! for first attempts, newest first, limited by a token bucket that hands them out over one message timeout. So however
//! many handlers hang, a slot for a new message becomes free again and again.

use std::time::Duration;

use cluster_sites::planted;
use tokio::time::Instant;

use crate::owner::admission::fair_queue::{Arrival, FairQueue};
use crate::store::Message;

/// This many reserved slots can be taken at once.
const BURST_MAX: usize = 128;

#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    Common,
    Reserved,
}

#[derive(Debug)]
pub(super) struct RunSlots<T> {
    /// The keys that wait for a slot, by arrival and by rank. An `Arrival` is the handle of one entry.
    ready: FairQueue<T>,
    free_common: usize,
    free_reserved: usize,
    /// The content of the token bucket at `refilled_at`. A reserved slot costs one token, which its release gives back.
    tokens: f64,
    tokens_max: f64,
    tokens_per_second: f64,
    refilled_at: Instant,
}

impl<T> RunSlots<T> {
    pub(super) fn new(count: usize, timeout: Duration, now: Instant) -> Self {
        let reserved = if planted!(BacklogTakesAllPlaces) { 0 } else { count / 2 };
        let tokens = reserved.min(BURST_MAX) as f64;
        Self {
            ready: FairQueue::default(),
            free_common: count - reserved,
            free_reserved: reserved,
            tokens,
            tokens_max: tokens,
            // The clamp keeps the rate finite and the waits bounded, whatever the timeout is.
            tokens_per_second: reserved as f64 / timeout.as_secs_f64().clamp(0.001, 3_600.0),
            refilled_at: now,
        }
    }

    /// Queues a key, ranked by the due time of its `first` message. A retry has rank 0, which gets no reserved slot.
    pub(super) fn join(&mut self, key: T, first: &Message) -> Arrival {
        self.ready.push(if first.failures == 0 { first.position.due + 1 } else { 0 }, key)
    }

    pub(super) fn leave(&mut self, arrival: Arrival) {
        self.ready.remove(arrival);
    }

    fn is_reserve_wanted(&self) -> bool {
        self.free_reserved > 0 && self.ready.highest_rank().is_some_and(|rank| rank > 0)
    }

    pub(super) fn take(&mut self, now: Instant) -> Option<(T, Slot)> {
        if self.free_common > 0 {
            let key = self.ready.pop_oldest()?;
            self.free_common -= 1;
            return Some((key, Slot::Common));
        }
        let earned = now.saturating_duration_since(self.refilled_at).as_secs_f64() * self.tokens_per_second;
        self.tokens = self.tokens_max.min(self.tokens + earned);
        self.refilled_at = now;
        if !self.is_reserve_wanted() || self.tokens < 1.0 {
            return None;
        }
        self.free_reserved -= 1;
        self.tokens -= 1.0;
        Some((self.ready.pop_highest()?, Slot::Reserved))
    }

    /// When the next reserved slot opens, if a key waits for that. An extra millisecond makes up for rounding.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let wait = || Duration::from_secs_f64((1.0 - self.tokens).max(0.0) / self.tokens_per_second);
        self.is_reserve_wanted().then(|| self.refilled_at + wait() + Duration::from_millis(1))
    }

    pub(super) fn release(&mut self, slot: Slot) {
        match slot {
            Slot::Common => self.free_common += 1,
            Slot::Reserved => {
                self.free_reserved += 1;
                self.tokens = self.tokens_max.min(self.tokens + 1.0);
            }
        }
    }
}
