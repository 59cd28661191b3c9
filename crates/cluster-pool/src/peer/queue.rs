//! The send queue of one peer: bounded in number, bytes and age. Pure: `now` is an argument.
//!
//! It has a FIFO for each priority, and `keyed` for the messages with an order key. A message leaves the queue when it
//! is written to a link, and is put back if that link ends before its outcome has arrived.
//!
//! `flows` accounts for each flow until its outcomes arrive, and `wait_list` has the senders that wait for room.
//!
//! `send` checks for room and pushes, and the driver's session pops and puts back. Both hold the peer's lock. The queue
//! itself enforces no limit in `push`, and resolves no ticket: whoever gets a message out of it must give that an
//! outcome or put it back. `Shared::resolve_all` gives the outcome and updates `flows`, in any order of the messages.
//! Each change of a lane must keep `bytes` and `earliest` true.
//!
//! A message gets its number when it is popped, and keeps it in [`Sent`]. The receiver takes a number for new only if
//! it is above all that it has seen on that lane. So any message may be removed, but those that were sent must stay in
//! their order at the front: one that is overtaken is skipped as a duplicate.
//!
//! With [`Overflow::Wait`], an eighth of the keyed lane's limits is [`IDLE_KEYS_ROOM`], which only a key with nothing
//! outstanding may use. It has a wait list of its own, so such a key does not wait behind the senders of full keys.
//!
//! The *reserve* is room beyond the limits, for senders whose wait could deadlock. Only [`Overflow::Wait`] uses it.

mod fifo;
pub(super) mod flows;
mod keyed;
pub(super) mod wait_list;
mod withdrawals;

use std::time::Duration;

use cluster_sites::{always, sometimes};
use cluster_types::{Instant, Life};

use crate::flow::key_order::IDLE_KEYS_SHARE;
use crate::message::{
    KEYED_LANE, LANES, Message, NotSent, Outcome, OutcomeSender, Priority, PriorityRotation, Unknown,
};
use crate::sites;
use fifo::Fifo;
use keyed::{Flight, KeyedQueue, Place};
pub(super) use withdrawals::WithdrawalId;
use withdrawals::Withdrawals;

/// The index of the room for keys with nothing outstanding. The room of each lane has the lane's index.
pub(super) const IDLE_KEYS_ROOM: usize = LANES;
pub(super) const ROOMS: usize = LANES + 1;

/// What happens to a message that finds the queue full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The oldest message of the lowest queued priority is dropped to make room. If every queued message has a higher
    /// priority than the new one, the new one is rejected.
    ///
    /// Queued messages with an [order key](crate::peer::OrderKey) are an exception. Whatever their priority, they are dropped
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
    /// Set if it carries a request that its caller may withdraw.
    pub(super) withdrawal: Option<WithdrawalId>,
    /// Whether it takes from [`IDLE_KEYS_ROOM`].
    pub(super) has_idle_keys_room: bool,
    /// Set if it has a key, and has left the queue to be sent.
    pub(super) flight: Option<Flight>,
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

impl Bounds {
    /// The limits of one room, if each lane has its own.
    const fn of_room(self, room: usize) -> Self {
        let (len, bytes) = (self.len_max / IDLE_KEYS_SHARE, self.bytes_max / IDLE_KEYS_SHARE);
        match room {
            IDLE_KEYS_ROOM => Self { len_max: len, bytes_max: bytes, ..self },
            KEYED_LANE => Self { len_max: self.len_max - len, bytes_max: self.bytes_max - bytes, ..self },
            _ => self,
        }
    }
}

/// The limits for one room, and the messages and bytes that count against them.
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
    lanes: [Fifo; KEYED_LANE],
    keyed: KeyedQueue,
    withdrawals: Withdrawals,
    /// The number and the weight of the keyed items that take from [`IDLE_KEYS_ROOM`].
    of_idle_keys: (usize, usize),
    /// The weight of the messages in each lane.
    bytes: [usize; LANES],
    /// Nothing expires before this. Recomputed only once it has passed.
    earliest: Instant,
    /// Chooses the priority whose turn it is. The shares are in `message/priority.rs`, and apply to the inbox too.
    rotation: PriorityRotation,
}

impl SendQueue {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            lanes: Default::default(),
            keyed: KeyedQueue::default(),
            withdrawals: Withdrawals::default(),
            of_idle_keys: (0, 0),
            bytes: [0; LANES],
            earliest: Instant::END,
            rotation: PriorityRotation::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(Fifo::len).sum::<usize>() + self.keyed.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether a message for this lane is queued.
    pub(super) fn holds(&self, lane: usize) -> bool {
        self.lanes.get(lane).map_or(self.keyed.len(), Fifo::len) > 0
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// What counts against the limits for a new message in this room.
    pub(super) fn room(&self, room: usize) -> Occupancy {
        if !self.bounds.is_per_lane {
            return Occupancy { bounds: self.bounds, len: self.len(), bytes: self.bytes() };
        }
        let (len, bytes) = match room {
            IDLE_KEYS_ROOM => self.of_idle_keys,
            KEYED_LANE => (self.keyed.len() - self.of_idle_keys.0, self.bytes[room] - self.of_idle_keys.1),
            _ => (self.lanes[room].len(), self.bytes[room]),
        };
        Occupancy { bounds: self.bounds.of_room(room), len, bytes }
    }

    /// Whether [`IDLE_KEYS_ROOM`] could ever hold this message.
    pub(super) fn suits_idle_keys_room(&self, message: &Message) -> bool {
        let Bounds { len_max, bytes_max, is_per_lane, .. } = self.bounds.of_room(IDLE_KEYS_ROOM);
        is_per_lane && message.order_key.is_some() && len_max > 0 && weight_of(message) <= bytes_max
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
            let lowest = (message.priority.index()..3).rev().chain(keyed).find(|lane| self.holds(*lane));
            let Some(oldest) = lowest.and_then(|lane| self.pop_front(lane)) else {
                // Put them back, in their order.
                for queued in dropped.into_iter().rev() {
                    self.push_front(queued);
                }
                return None;
            };
            dropped.push(oldest);
        }
        let index = message.priority.index();
        sometimes!(sites::LOWER_GIVES_WAY, dropped.iter().any(|oldest| oldest.message.priority.index() > index));
        Some(dropped)
    }

    /// Adds a message for which there is space in this room, or reserve.
    pub(super) fn push(
        &mut self,
        message: Message,
        room: usize,
        outcome: OutcomeSender,
        withdrawal: Option<WithdrawalId>,
        now: Instant,
    ) {
        let age = message.time_to_live.map_or(self.bounds.age_max, |ttl| ttl.min(self.bounds.age_max));
        let has_idle_keys_room = room == IDLE_KEYS_ROOM;
        if has_idle_keys_room {
            self.of_idle_keys = (self.of_idle_keys.0 + 1, self.of_idle_keys.1 + weight_of(&message));
        }
        let (queued_at, expires_at) = (now, now + age);
        self.push_back(QueuedMessage {
            message,
            outcome,
            queued_at,
            expires_at,
            sent: None,
            withdrawal,
            has_idle_keys_room,
            flight: None,
        });
    }

    /// Besides `push`, only the planted bug `ReorderAfterReconnect` calls it.
    pub(super) fn push_back(&mut self, queued: QueuedMessage) {
        let lane = self.count(&queued);
        if lane == KEYED_LANE {
            return self.insert_keyed(queued, KeyedQueue::push_back);
        }
        self.lanes[lane].push_back(queued);
    }

    /// Puts back a message that was taken but must be sent again: it is the next of its lane. (This may exceed the
    /// limits by the messages that were in flight or being written.)
    pub(super) fn push_front(&mut self, queued: QueuedMessage) {
        let lane = self.count(&queued);
        if lane == KEYED_LANE {
            return self.insert_keyed(queued, KeyedQueue::push_front);
        }
        let next = self.lanes[lane].front();
        always!(sites::PUT_BACK_IN_ORDER, next.is_none_or(|next| queued.queued_at <= next.queued_at));
        self.lanes[lane].push_front(queued);
    }

    /// Counts a message that enters the queue, and returns its lane.
    fn count(&mut self, queued: &QueuedMessage) -> usize {
        let lane = queued.message.lane();
        self.bytes[lane] += queued.weight();
        self.earliest = self.earliest.min(queued.expires_at);
        lane
    }

    fn insert_keyed(&mut self, mut queued: QueuedMessage, push: fn(&mut KeyedQueue, QueuedMessage) -> Place) {
        self.keyed.end_flight(&mut queued);
        let withdrawal = queued.withdrawal;
        if queued.sent.is_none() && withdrawal.is_some_and(|id| self.withdrawals.is_withdrawn(id)) {
            // Its link has ended before it was written in full, so it expires instead of being sent again.
            (queued.expires_at, self.earliest) = (queued.queued_at, self.earliest.min(queued.queued_at));
        }
        let place = push(&mut self.keyed, queued);
        withdrawal.into_iter().for_each(|id| self.withdrawals.note_queued(id, place));
    }

    /// The next message among the priorities that are ready for one. `next_is_ready` is given the length of its body.
    pub(super) fn pop(&mut self, mut next_is_ready: impl FnMut(Priority, usize) -> bool) -> Option<QueuedMessage> {
        let ready = Priority::ALL.map(|priority| {
            let next = self.lanes[priority.index()].front();
            next.is_some_and(|queued| next_is_ready(priority, queued.message.body.len()))
        });
        let lane = self.rotation.next(ready)?;
        self.pop_front(lane)
    }

    fn pop_front(&mut self, lane: usize) -> Option<QueuedMessage> {
        if lane == KEYED_LANE {
            return self.remove_keyed(self.keyed.first()?.0);
        }
        self.lanes[lane].pop_front().inspect(|queued| self.bytes[lane] -= queued.weight())
    }

    fn remove_keyed(&mut self, place: Place) -> Option<QueuedMessage> {
        let mut queued = self.keyed.remove(place)?;
        self.bytes[KEYED_LANE] -= queued.weight();
        if std::mem::take(&mut queued.has_idle_keys_room) {
            self.of_idle_keys = (self.of_idle_keys.0 - 1, self.of_idle_keys.1 - queued.weight());
        }
        Some(queued)
    }

    /// The next message with a key, if its lane is ready for a body of that length.
    pub(super) fn pop_keyed(&mut self, is_ready: impl FnOnce(usize) -> bool) -> Option<QueuedMessage> {
        let (place, flight) = self.keyed.next()?;
        self.keyed.get(place).filter(|next| is_ready(next.message.body.len()))?;
        let mut queued = self.remove_keyed(place)?;
        self.keyed.begin_flight(&mut queued, flight);
        Some(queued)
    }

    /// Notes the number with which a message goes onto its lane.
    pub(super) fn note_written(&mut self, queued: &QueuedMessage, number: u64) {
        queued.withdrawal.into_iter().for_each(|id| self.withdrawals.note_written(id, number));
    }

    /// Notes that a message has left for good. Noting it twice does no harm.
    pub(super) fn note_outcome(&mut self, queued: &mut QueuedMessage) {
        self.keyed.end_flight(queued);
        queued.withdrawal.into_iter().for_each(|id| self.withdrawals.note_outcome(id));
    }

    pub(super) const fn next_withdrawal_id(&mut self) -> WithdrawalId {
        self.withdrawals.next_id()
    }

    /// Withdraws a request, and returns it if no receiver can have seen it. Otherwise its number will be among the
    /// [withdrawn ones](Self::take_withdrawn).
    pub(super) fn withdraw(&mut self, id: WithdrawalId) -> Option<QueuedMessage> {
        let place = self.withdrawals.withdraw(id)?;
        self.keyed.get(place).filter(|queued| queued.sent.is_none())?;
        self.remove_keyed(place)
    }

    /// The numbers of the withdrawn requests of which the receiver has yet to be told.
    pub(super) fn take_withdrawn(&mut self) -> Vec<u64> {
        self.withdrawals.take_untold()
    }

    /// Removes all expired messages.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<QueuedMessage> {
        if now < self.earliest {
            return Vec::new();
        }
        let mut expired = Vec::new();
        self.earliest = Instant::END;
        for lane in &mut self.lanes {
            expired.extend(std::iter::from_fn(|| lane.pop_expired(now)));
            self.earliest = lane.next_expiry().unwrap_or(Instant::END).min(self.earliest);
        }
        for queued in &expired {
            self.bytes[queued.message.lane()] -= queued.weight();
        }
        while let Some((at, place)) = self.keyed.next_expiry() {
            if at > now {
                self.earliest = self.earliest.min(at);
                break;
            }
            expired.extend(self.remove_keyed(place));
        }
        sometimes!(sites::EXPIRED_WAITING, !expired.is_empty());
        expired
    }

    /// Nothing expires before this time. It may be too early, if the message that it was for has left: `expire` then
    /// returns nothing and corrects it. `None` if the queue is empty.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.earliest)
    }

    /// How long the oldest message has waited.
    pub(super) fn oldest(&self, now: Instant) -> Option<Duration> {
        let first = self.lanes.iter().filter_map(Fifo::front).chain(self.keyed.first().map(|(_, first)| first));
        first.map(|queued| now.since(queued.queued_at)).max()
    }

    /// Removes all messages, in order.
    pub(super) fn drain(&mut self) -> Vec<QueuedMessage> {
        let mut all = Vec::new();
        (0..LANES).for_each(|lane| all.extend(std::iter::from_fn(|| self.pop_front(lane))));
        all
    }
}

#[cfg(test)]
mod tests;
