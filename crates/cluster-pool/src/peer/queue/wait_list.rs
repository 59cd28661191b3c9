//! The senders that wait for room in one lane of the queue, like the wait list of a fair semaphore. Pure: `now` is an
//! argument.
//!
//! Room is set aside for them in the order of asking, and only those that have got some are woken. So a small message
//! cannot overtake a large one, and a burst costs linear time.
//!
//! A sender [enters](WaitList::enter), is [granted](WaitList::grant) room and woken, and [leaves](WaitList::leave) when
//! it queues its message or gives up.
//!
//! `send` enters and leaves, and `Shared::offer_room` grants whenever room may have become free. All hold the peer's
//! lock, and `offer_room` drops the returned [`Wakeup`]s only after releasing it.
//!
//! `room` is what the lane holds in the queue, with its limits. It does not include what this list has set aside.

use std::collections::BTreeMap;

use cluster_types::Instant;
use tokio::sync::oneshot;

use super::Occupancy;
use crate::flow::read_budget::STALL_TIMEOUT;

/// Wakes a sender when it is dropped.
pub(crate) type Wakeup = oneshot::Sender<()>;

#[derive(Debug, Default)]
pub(crate) struct WaitList {
    /// The last number given to a sender.
    numbers: u64,
    /// By number, with the weights of their messages.
    waiting: BTreeMap<u64, (usize, Wakeup)>,
    /// Those for which room is set aside, and since when.
    granted: BTreeMap<u64, (usize, Instant)>,
    granted_bytes: usize,
}

impl WaitList {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.granted.is_empty()
    }

    /// Whether a newcomer need not wait.
    pub(crate) fn admits(&self, weight: usize, room: Occupancy) -> bool {
        self.waiting.is_empty() && self.fits(weight, room)
    }

    fn fits(&self, weight: usize, room: Occupancy) -> bool {
        room.plus(self.granted.len(), self.granted_bytes).fits(weight)
    }

    /// Adds a sender at the end, and returns the number with which it must leave.
    pub(crate) fn enter(&mut self, weight: usize, wakeup: Wakeup) -> u64 {
        self.numbers += 1;
        self.waiting.insert(self.numbers, (weight, wakeup));
        self.numbers
    }

    /// Removes a sender, and returns whether room was still set aside for it. That room is free again, so the caller
    /// must use it under the same lock, or offer it to the others. Leaving twice does no harm.
    pub(crate) fn leave(&mut self, number: u64) -> bool {
        self.waiting.remove(&number);
        self.granted.remove(&number).inspect(|(weight, _)| self.granted_bytes -= weight).is_some()
    }

    /// Sets room aside for the first sender, if there is enough.
    pub(crate) fn grant(&mut self, room: Occupancy, now: Instant) -> Option<Wakeup> {
        self.waiting.first_key_value().filter(|(_, (weight, _))| self.fits(*weight, room))?;
        let (number, (weight, wakeup)) = self.waiting.pop_first()?;
        self.granted.insert(number, (weight, now));
        self.granted_bytes += weight;
        Some(wakeup)
    }

    /// Takes back the room that a sender has not used for a second. Its future is not being polled, perhaps because its
    /// task awaits another send further back in this list, which would then wait for ever. When it is polled again, it
    /// counts as a newcomer. `Shared::offer_room` calls this before it grants, and the peer's driver calls that
    /// once a second while senders wait, so the list needs no timer.
    pub(crate) fn revoke_unused(&mut self, now: Instant) {
        // Room is granted in the order of the numbers, so the first grant is the oldest.
        while let Some((&number, &(_, since))) = self.granted.first_key_value()
            && now.since(since) >= STALL_TIMEOUT
        {
            self.leave(number);
        }
    }
}
