//! Keeps a sender's messages to one key in order while one of them fails.
//!
//! A *lane* is the plain messages of one sender to one key. Its failing message is the lane's *blocker*, and waits in the
//! store for its retry like any other. Each later message is *held*: its row moves once, into the lane's *queue*.
//!
//! ```text
//! due time ──▶   0   queue   queue   queue   HELD_END   …   all other messages
//! ```
//!
//! A queue is a few due times in the distant past, which follow from the lane, and its ids are in the order of sending.
//! While a shard has a queue, all other reads begin at `HELD_END`, so held messages cost neither reads nor memory. A
//! release that knows no lanes finds them overdue, and runs them.
//!
//! Such a release can also leave a lane with several blockers. Once the last is gone, the queue is *released*: its key
//! reads it until it is empty, before any other message. A new owner learns the blockers and the queues from a *survey*
//! of the store, and runs no message of a lane before that.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::encoding::message_id::{self, Sender};
use crate::store::{Message, Position};

/// All queues lie before this time, which is in 2004. A message with an earlier date must not name its sender.
pub(crate) const HELD_END: u64 = 1 << 40;

/// A row moves by a millisecond when it is marked as running, so a queue leaves room before its messages.
const QUEUE_MS: u64 = 32;

/// A blocker that is this many milliseconds overdue is looked for in the store, because it may have been deleted by hand.
const OVERDUE_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    /// A hash of the receiving key.
    key: u64,
    sender: Sender,
}

fn hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*blake3::hash(bytes).as_bytes().first_chunk().expect("it has 32 bytes"))
}

impl Lane {
    /// A timer has no lane, and neither has a message of a release that did not name the sender.
    pub(crate) fn of(key: &str, position: &Position) -> Option<Self> {
        message_id::sender_in(&position.id).map(|sender| Self { key: hash(key.as_bytes()), sender })
    }

    /// The lane of a row that lies in its queue.
    pub(crate) fn holding(key: &str, position: &Position) -> Option<Self> {
        if position.due >= HELD_END {
            return None;
        }
        Self::of(key, position).filter(|lane| (lane.first_due()..=lane.last_due()).contains(&position.due))
    }

    /// Where the queue begins. Stored rows depend on this, so it cannot change.
    pub(crate) fn first_due(self) -> u64 {
        hash(&[&self.key.to_be_bytes()[..], &self.sender.0].concat()) % HELD_END / QUEUE_MS * QUEUE_MS
    }

    /// The due time that a held message gets.
    pub(crate) fn last_due(self) -> u64 {
        self.first_due() + QUEUE_MS - 1
    }

    fn blocker_ids(self) -> RangeInclusive<BlockerId> {
        BlockerId { lane: self, message: 0 }..=BlockerId { lane: self, message: u64::MAX }
    }
}

/// Names a failing message, wherever its row has moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockerId {
    pub(super) lane: Lane,
    /// A hash of the message's id.
    message: u64,
}

impl BlockerId {
    pub(crate) fn of(Message { key, position, .. }: &Message) -> Option<Self> {
        Lane::of(key, position).map(|lane| Self { lane, message: hash(&position.id) })
    }
}

/// What its lane lets a started message do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clearance {
    Run,
    /// The shard's survey has not ended.
    Unknown,
    /// An earlier message waits, so the row moves into this lane's queue.
    Hold(Lane),
    /// The message was read from its queue before an earlier one failed, and stays there.
    Stay,
}

/// A blocker that messages wait for, and that should have run by now.
#[derive(Debug)]
pub(crate) struct Overdue {
    pub(crate) id: BlockerId,
    pub(crate) key: Arc<str>,
    pub(crate) due: u64,
}

#[derive(Debug, Clone, Copy)]
struct Blocker {
    due: u64,
    check_at: u64,
}

#[derive(Debug)]
struct Queue {
    key: Arc<str>,
    /// Whether the messages in the key's mailbox are the queue's first.
    is_open: bool,
}

/// The lanes of one shard that have a blocker or a queue.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    blockers: BTreeMap<BlockerId, Blocker>,
    queues: BTreeMap<Lane, Queue>,
    pub(super) is_surveyed: bool,
}

impl Lanes {
    pub(super) fn blockers(&self) -> usize {
        self.blockers.len()
    }

    pub(super) fn has_blocker(&self, lane: Lane) -> bool {
        self.blockers.range(lane.blocker_ids()).next().is_some()
    }

    pub(super) fn has_queue(&self, lane: Lane) -> bool {
        self.queues.contains_key(&lane)
    }

    /// The due time at which reads begin, unless they are of a queue.
    pub(super) fn start(&self) -> u64 {
        if self.queues.is_empty() { 0 } else { HELD_END }
    }

    /// The lanes that have a queue.
    pub(super) fn queued(&self) -> Vec<Lane> {
        self.queues.keys().copied().collect()
    }

    pub(super) fn clearance(&mut self, key: &str, position: &Position, has_failed: bool) -> Clearance {
        let is_clear = self.is_surveyed && (has_failed || (self.blockers.is_empty() && self.queues.is_empty()));
        let Some(lane) = (!is_clear).then(|| Lane::of(key, position)).flatten() else { return Clearance::Run };
        if !self.is_surveyed {
            Clearance::Unknown
        } else if position.due < HELD_END && Lane::holding(key, position).is_some() {
            if self.queues.get(&lane).is_some_and(|queue| queue.is_open) { Clearance::Run } else { Clearance::Stay }
        } else if self.has_blocker(lane) || self.has_queue(lane) {
            self.add_queue(lane, key);
            Clearance::Hold(lane)
        } else {
            Clearance::Run
        }
    }

    pub(super) fn block(&mut self, id: BlockerId, due: u64) {
        self.blockers.insert(id, Blocker { due, check_at: due + OVERDUE_MS });
        self.queues.entry(id.lane).and_modify(|queue| queue.is_open = false);
    }

    pub(super) fn unblock(&mut self, id: BlockerId) {
        self.blockers.remove(&id);
    }

    /// The due time of a known blocker's row.
    pub(super) fn due_of(&self, id: BlockerId) -> Option<u64> {
        self.blockers.get(&id).map(|blocker| blocker.due)
    }

    pub(super) fn blockers_of_key(&self, key: &str) -> Vec<BlockerId> {
        let lane = |byte| Lane { key: hash(key.as_bytes()), sender: Sender([byte; _]) };
        let ids = *lane(0).blocker_ids().start()..=*lane(u8::MAX).blocker_ids().end();
        self.blockers.range(ids).map(|(id, _)| *id).collect()
    }

    pub(super) fn add_queue(&mut self, lane: Lane, key: &str) {
        self.queues.entry(lane).or_insert_with(|| Queue { key: key.into(), is_open: false });
    }

    /// The key of a lane whose queue waits for nothing.
    pub(super) fn key_to_release(&self, lane: Lane) -> Option<Arc<str>> {
        let queue = self.queues.get(&lane).filter(|_| self.is_surveyed && !self.has_blocker(lane))?;
        Some(Arc::clone(&queue.key))
    }

    pub(super) fn open_queue(&mut self, lane: Lane) {
        self.queues.entry(lane).and_modify(|queue| queue.is_open = true);
    }

    pub(super) fn remove_queue(&mut self, lane: Lane) {
        self.queues.remove(&lane);
    }

    /// Yields at most one blocker of a lane. Each that the caller takes is left out for a while, so that all get their turn.
    pub(super) fn overdue(&mut self, now: u64) -> impl Iterator<Item = Overdue> {
        let Self { blockers, queues, .. } = self;
        queues.iter().filter_map(move |(lane, queue)| {
            let (id, blocker) = blockers.range_mut(lane.blocker_ids()).find(|(_, blocker)| blocker.check_at <= now)?;
            blocker.check_at = now + OVERDUE_MS.max(now - blocker.due);
            Some(Overdue { id: *id, key: Arc::clone(&queue.key), due: blocker.due })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_keeps_its_place_in_the_store() {
        let sender = Sender(*b"0123456789");
        let mut position = Position { shard: 0, due: HELD_END, id: message_id::sent_by(sender, 1, 2, 3).into() };
        let lane = Lane::of("k", &position).unwrap();
        let digest = blake3::hash(&[&blake3::hash(b"k").as_bytes()[..8], b"0123456789"].concat());
        let low_bits = digest.as_bytes()[3..8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        assert_eq!((lane.first_due(), lane.last_due()), (low_bits & !31, low_bits | 31));
        assert_eq!(Lane::holding("k", &position), None);
        position.due = lane.last_due();
        assert_eq!([Lane::holding("k", &position), Lane::holding("other", &position)], [Some(lane), None]);
    }
}
