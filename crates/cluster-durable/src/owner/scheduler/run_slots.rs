//! The right to run a message.
//!
//! Half of the places go to the ready keys in turn. The other half is reserved for first attempts, newest first, and opens
//! gradually within one timeout. So however many handlers hang, a place for a new message is free again and again.

use std::time::Duration;

use tokio::time::Instant;

use crate::owner::admission::fair_queue::{Arrival, FairQueue};
use crate::planted::Bug;
use crate::store::Message;

/// This many reserved places can be taken at once.
const BURST_MAX: usize = 128;

#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    Common,
    Reserved,
}

#[derive(Debug)]
pub(super) struct RunSlots<T> {
    ready: FairQueue<T>,
    /// The free ones.
    common: usize,
    reserved: usize,
    /// How many of the reserved ones could be taken at `counted_at`.
    credit: f64,
    credit_max: f64,
    credit_per_second: f64,
    counted_at: Instant,
}

impl<T> RunSlots<T> {
    pub(super) fn new(count: usize, timeout: Duration, now: Instant) -> Self {
        let reserved = if Bug::BacklogTakesAllPlaces.is_planted() { 0 } else { count / 2 };
        let credit = reserved.min(BURST_MAX) as f64;
        Self {
            ready: FairQueue::default(),
            common: count - reserved,
            reserved,
            credit,
            credit_max: credit,
            credit_per_second: reserved as f64 / timeout.as_secs_f64().clamp(0.001, 3_600.0),
            counted_at: now,
        }
    }

    /// `first` is the key's first message.
    pub(super) fn join(&mut self, key: T, first: &Message) -> Arrival {
        self.ready.push(if first.failures == 0 { first.position.due + 1 } else { 0 }, key)
    }

    pub(super) fn leave(&mut self, arrival: Arrival) {
        self.ready.remove(arrival);
    }

    fn is_reserve_wanted(&self) -> bool {
        self.reserved > 0 && self.ready.highest_rank().is_some_and(|rank| rank > 0)
    }

    pub(super) fn take(&mut self, now: Instant) -> Option<(T, Slot)> {
        if self.common > 0 {
            let key = self.ready.pop_oldest()?;
            self.common -= 1;
            return Some((key, Slot::Common));
        }
        let earned = now.saturating_duration_since(self.counted_at).as_secs_f64() * self.credit_per_second;
        self.credit = self.credit_max.min(self.credit + earned);
        self.counted_at = now;
        if !self.is_reserve_wanted() || self.credit < 1.0 {
            return None;
        }
        self.reserved -= 1;
        self.credit -= 1.0;
        Some((self.ready.pop_highest()?, Slot::Reserved))
    }

    /// When the next reserved place opens, if a key waits for that.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let wait = || Duration::from_secs_f64((1.0 - self.credit).max(0.0) / self.credit_per_second);
        self.is_reserve_wanted().then(|| self.counted_at + wait() + Duration::from_millis(1))
    }

    pub(super) fn release(&mut self, slot: Slot) {
        match slot {
            Slot::Common => self.common += 1,
            Slot::Reserved => {
                self.reserved += 1;
                self.credit = self.credit_max.min(self.credit + 1.0);
            }
        }
    }
}
