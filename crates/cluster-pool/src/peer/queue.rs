//! The send queue of one peer: bounded in number, bytes and age. Pure: `now` is an argument.
//!
//! It has one FIFO *lane* for each priority, and one for the messages with an order key. Higher priorities go first,
//! but not always: while all three wait, six of ten messages are high, three normal and one low, so that none starves.
//! A message leaves the queue when it is written to a link, and is put back if that link ends before its *outcome* has
//! arrived.
//!
//! A message's *weight* is the bytes that it counts as. A *flow* is what must stay in order: the messages of one
//! priority, or of one key. `flows` accounts for each until its outcomes arrive, and `wait_list` has the senders that
//! wait for room.
//!
//! `send` checks for room and pushes, and the driver's session pops and puts back. Both hold the peer's lock. The queue
//! itself enforces no limit in `push`, and resolves no ticket: whoever gets a message out of it must give that an
//! outcome or put it back. `Shared::resolve_all` gives the outcome and updates `flows`, in any order of the messages.
//! Each change of a lane must keep `bytes`, `earliest` and `is_sorted` true.
//!
//! A message gets its number when it is popped, and keeps it in [`Sent`]. The receiver takes a number for new only if
//! it is above all that it has seen on that lane. So any message may be removed, but those that were sent must stay in
//! their order at the front: one that is overtaken is skipped as a duplicate.
//!
//! The *reserve* is room beyond the limits, for senders whose wait could deadlock. Only [`Overflow::Wait`] uses it. The
//! queue *moves* for a sender when the receiver settles a message of its flow.
//!
//! `sometimes!` and `always!` record a condition for the simulator. They never panic, and do nothing in production.

pub(super) mod flows;
pub(super) mod wait_list;

use std::collections::VecDeque;
use std::time::Duration;

use cluster_sites::{always, sometimes};
use cluster_types::{Instant, Life};

use crate::message::{
    KEYED_LANE, LANES, Message, NotSent, Outcome, OutcomeSender, Priority, PriorityRotation, Unknown,
};
use crate::sites;

/// What happens to a message that finds the queue full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The oldest message of the lowest queued priority is dropped to make room. If every queued message has a higher
    /// priority than the new one, the new one is rejected.
    ///
    /// Queued messages with an [order key](crate::OrderKey) are an exception. Whatever their priority, they are dropped
    /// last, the oldest first, and only for a new message with a key.
    DropOldest,
    /// The message is rejected and handed back.
    Refuse,
    /// The sender waits for room: first come, first served. Each priority has the queue's limits to itself, and so
    /// have the items with keys. A handler waits only while the queue moves, and then uses
    /// [its reserve](crate::PeerConfig::queue_reserve_bytes).
    #[default]
    Wait,
}

/// A queued message.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) message: Message,
    pub(super) outcome: OutcomeSender,
    pub(super) queued_at: Instant,
    pub(super) expires_at: Instant,
    /// Set if it was written in full on a link that has since ended.
    pub(super) sent: Option<Sent>,
}

/// The receiver of a message that must be sent again, and the message's number there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) to: Life,
    pub(super) number: u64,
}

impl QueuedMessage {
    fn weight(&self) -> usize {
        weight_of(&self.message)
    }

    /// The outcome as far as this side knows it: a message that was written once and is given up now may have been
    /// delivered.
    pub(super) const fn outcome_to_report(&self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::NotSent(NotSent::Expired | NotSent::Dropped | NotSent::Closed) if self.sent.is_some() => {
                Outcome::MaybeDelivered(Unknown::LinkLost)
            }
            outcome => outcome,
        }
    }
}

/// Counted for each message on top of its body and headers, so that an empty one is not free.
pub(super) const ENTRY: usize = 64;

pub(super) fn weight_of(message: &Message) -> usize {
    message.body.len() + message.headers.size() + ENTRY
}

/// Limits of a queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) len_max: usize,
    pub(super) bytes_max: usize,
    pub(super) age_max: Duration,
    /// Whether the limits apply to each lane, and not to all together. This is so for [`Overflow::Wait`] only.
    pub(super) is_per_lane: bool,
}

/// The limits for one lane, and the messages and bytes that count against them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Occupancy {
    bounds: Bounds,
    pub(super) len: usize,
    pub(super) bytes: usize,
}

impl Occupancy {
    pub(super) const fn plus(self, len: usize, bytes: usize) -> Self {
        Self { len: self.len + len, bytes: self.bytes + bytes, ..self }
    }

    /// A message that exceeds the byte limit by itself fits only alone.
    pub(super) const fn fits(self, weight: usize) -> bool {
        self.len == 0 || (self.len < self.bounds.len_max && self.bytes + weight <= self.bounds.bytes_max)
    }
}

/// The lanes, by index: the priorities, the highest first, and then the keyed lane.
#[derive(Debug)]
pub(super) struct SendQueue {
    bounds: Bounds,
    lanes: [VecDeque<QueuedMessage>; LANES],
    /// The weight of the messages in each lane.
    bytes: [usize; LANES],
    /// Nothing expires before this. Recomputed only once it has passed.
    earliest: Instant,
    /// Chooses the priority whose turn it is. The shares are in `message/priority.rs`, and apply to the inbox too.
    rotation: PriorityRotation,
    /// Whether each lane is in the order of its expiries, as it is unless times to live differ.
    is_sorted: [bool; LANES],
}

impl SendQueue {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            lanes: Default::default(),
            bytes: [0; LANES],
            earliest: Instant::END,
            rotation: PriorityRotation::default(),
            is_sorted: [true; LANES],
        }
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.iter().all(VecDeque::is_empty)
    }

    /// Whether a message for this lane is queued.
    pub(super) fn holds(&self, lane: usize) -> bool {
        !self.lanes[lane].is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// What counts against the limits for a new message of this lane.
    pub(super) fn room(&self, lane: usize) -> Occupancy {
        let bounds = self.bounds;
        if bounds.is_per_lane {
            Occupancy { bounds, len: self.lanes[lane].len(), bytes: self.bytes[lane] }
        } else {
            Occupancy { bounds, len: self.len(), bytes: self.bytes() }
        }
    }

    fn has_room_for(&self, message: &Message) -> bool {
        self.room(message.lane()).fits(weight_of(message))
    }

    /// Whether a message fits if all lanes together may have so many bytes beyond their limits.
    pub(super) fn has_reserve_for(&self, message: &Message, reserve: usize) -> bool {
        let mut bytes = self.bytes;
        bytes[message.lane()] += weight_of(message);
        bytes.iter().map(|bytes| bytes.saturating_sub(self.bounds.bytes_max)).sum::<usize>() <= reserve
    }

    /// Removes messages to make room for a new one: the oldest of the lowest priorities, none above its own. If that is
    /// not enough, removes nothing and returns `None`. Messages with keys are removed last, whatever their priority,
    /// and only for a new one with a key.
    pub(super) fn make_room_for(&mut self, message: &Message) -> Option<Vec<QueuedMessage>> {
        if weight_of(message) > self.bounds.bytes_max && !self.is_empty() {
            // It has to wait alone, and must not push out all the others.
            return None;
        }
        let mut dropped = Vec::new();
        while !self.has_room_for(message) {
            let keyed = message.order_key.map(|_| KEYED_LANE);
            // The lanes of the three priorities, from low (2) up to the message's own.
            let lowest = (message.priority.index()..3).rev().chain(keyed).find(|lane| !self.lanes[*lane].is_empty());
            let Some(oldest) = lowest.and_then(|lane| self.lanes[lane].pop_front()) else {
                // Put them back, in their order.
                for queued in dropped.into_iter().rev() {
                    self.push_front(queued);
                }
                return None;
            };
            self.bytes[oldest.message.lane()] -= oldest.weight();
            dropped.push(oldest);
        }
        let index = message.priority.index();
        sometimes!(sites::LOWER_GIVES_WAY, dropped.iter().any(|oldest| oldest.message.priority.index() > index));
        Some(dropped)
    }

    /// Adds a message for which there is room, or reserve.
    pub(super) fn push(&mut self, message: Message, outcome: OutcomeSender, now: Instant) {
        let age = message.time_to_live.map_or(self.bounds.age_max, |ttl| ttl.min(self.bounds.age_max));
        let queued = QueuedMessage { message, outcome, queued_at: now, expires_at: now + age, sent: None };
        self.bytes[queued.message.lane()] += queued.weight();
        self.earliest = self.earliest.min(queued.expires_at);
        let lane = queued.message.lane();
        let last = self.lanes[lane].back();
        self.is_sorted[lane] = last.is_none_or(|last| self.is_sorted[lane] && last.expires_at <= queued.expires_at);
        self.lanes[lane].push_back(queued);
    }

    /// Puts back a message that was taken but must be sent again: it is the next of its priority. (This may exceed the
    /// limits by the messages that were in flight or being written.)
    pub(super) fn push_front(&mut self, queued: QueuedMessage) {
        self.bytes[queued.message.lane()] += queued.weight();
        self.earliest = self.earliest.min(queued.expires_at);
        let lane = &mut self.lanes[queued.message.lane()];
        always!(sites::PUT_BACK_IN_ORDER, lane.front().is_none_or(|next| queued.queued_at <= next.queued_at));
        self.is_sorted[queued.message.lane()] &= lane.front().is_none_or(|next| queued.expires_at <= next.expires_at);
        lane.push_front(queued);
    }

    /// Like `push_front`, but at the wrong end, and without keeping `earliest` and `is_sorted`. Only the planted bug
    /// `Bug::ReorderAfterReconnect` calls it.
    pub(super) fn push_back_again(&mut self, queued: QueuedMessage) {
        self.bytes[queued.message.lane()] += queued.weight();
        self.lanes[queued.message.lane()].push_back(queued);
    }

    /// The next message among the priorities that are ready for one. `next_is_ready` is given the length of its body.
    pub(super) fn pop(&mut self, mut next_is_ready: impl FnMut(Priority, usize) -> bool) -> Option<QueuedMessage> {
        let ready = Priority::ALL.map(|priority| {
            let next = self.lanes[priority.index()].front();
            next.is_some_and(|queued| next_is_ready(priority, queued.message.body.len()))
        });
        let lane = self.rotation.next(ready)?;
        let queued = self.lanes[lane].pop_front()?;
        self.bytes[queued.message.lane()] -= queued.weight();
        Some(queued)
    }

    /// The next message with a key, if its lane is ready for a body of that length.
    pub(super) fn pop_keyed(&mut self, is_ready: impl FnOnce(usize) -> bool) -> Option<QueuedMessage> {
        let lane = &mut self.lanes[KEYED_LANE];
        lane.front().filter(|next| is_ready(next.message.body.len()))?;
        lane.pop_front().inspect(|queued| self.bytes[queued.message.lane()] -= queued.weight())
    }

    /// Removes all expired messages.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<QueuedMessage> {
        if now < self.earliest {
            return Vec::new();
        }
        let mut expired = Vec::new();
        self.earliest = Instant::END;
        for (lane, is_sorted) in self.lanes.iter_mut().zip(self.is_sorted) {
            if is_sorted {
                expired.extend(lane.drain(..lane.partition_point(|queued| queued.expires_at <= now)));
            } else if lane.iter().any(|queued| queued.expires_at <= now) {
                let (gone, kept) = lane.drain(..).partition(|queued: &QueuedMessage| queued.expires_at <= now);
                *lane = kept;
                expired.extend::<VecDeque<_>>(gone);
            }
            let candidates = lane.iter().take(if is_sorted { 1 } else { lane.len() });
            self.earliest = candidates.map(|queued| queued.expires_at).fold(self.earliest, Ord::min);
        }
        sometimes!(sites::EXPIRED_WAITING, !expired.is_empty());
        for queued in &expired {
            self.bytes[queued.message.lane()] -= queued.weight();
        }
        expired
    }

    /// Nothing expires before this time. It may be too early, if the message that it was for has left: `expire` then
    /// returns nothing and corrects it. `None` if the queue is empty.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.earliest)
    }

    /// How long the oldest message has waited.
    pub(super) fn oldest(&self, now: Instant) -> Option<Duration> {
        self.lanes.iter().filter_map(VecDeque::front).map(|queued| now.since(queued.queued_at)).max()
    }

    /// Removes all messages, in order.
    pub(super) fn drain(&mut self) -> Vec<QueuedMessage> {
        self.bytes = [0; LANES];
        self.lanes.iter_mut().flat_map(|lane| lane.drain(..)).collect()
    }
}

#[cfg(test)]
mod tests;
