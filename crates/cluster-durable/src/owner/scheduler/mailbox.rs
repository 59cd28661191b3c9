//! The bounded mailbox of one key, and the memory budget that the mailboxes of a group share.
//!
//! An empty mailbox always accepts a message, so every key makes progress. Further messages are *prefetched* within an
//! adaptive *window* of bytes. What does not fit stays in the store as the key's *overflow*.
//!
//! Every byte that is added to `Memory` must be taken off again: by `Mailbox::clear` while the message waits, and by
//! `Memory::release` once it has started.
//!
//! Each read has a `Kind`. The *front* cursor finds a shard's new messages, and the *back* cursor finds the *backlog*,
//! which is what the front has left behind. A *key* read fetches one overflow. All sizes and weights are in bytes.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::lanes::Lane;
use super::pacing::{Look, Pacing};
use super::sources::Kind;
use crate::owner::admission::fair_queue::Arrival;
use crate::store::{Message, Position};

const MEMORY_MAX: usize = 32 * 1024 * 1024;

/// A backlog may take this much. The last quarter is kept for first attempts at new messages of up to `SMALL` bytes.
const BACKLOG_MAX: usize = MEMORY_MAX / 4 * 3;
const SMALL: usize = 4 * 1024;

/// The budget for prefetched messages. Keys whose window has not grown may fill only half of it.
const PREFETCH_MAX: usize = MEMORY_MAX / 2;

/// What the tables and the allocator add.
const MESSAGE_OVERHEAD: usize = 320;
const MAILBOX_OVERHEAD: usize = 512;

/// A mailbox holds what its key handles in about a second, within these bytes.
const WINDOW_MIN: usize = 16 * 1024;
const WINDOW_MAX: usize = 1024 * 1024;
const QUICK: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The bytes of all messages, including those that run or wait for their commit.
    messages: usize,
    /// The part of `messages` that was prefetched and still waits.
    prefetched: usize,
    /// The bytes of the mailboxes themselves.
    mailboxes: usize,
}

impl Memory {
    pub(super) const fn total(&self) -> usize {
        self.messages + self.mailboxes
    }

    pub(super) const fn allows_read(&self, kind: Kind) -> bool {
        match kind {
            // The front cursor, which finds new messages, is limited for each message by `allows_mailbox_for`.
            Kind::Front => true,
            Kind::Back => self.total() < BACKLOG_MAX,
            // Mailboxes do not count here, since they could fill the budget while they all wait for this read.
            Kind::Key => self.messages < BACKLOG_MAX,
        }
    }

    /// Whether a new message gets a mailbox at once. Otherwise the back cursor finds it again.
    pub(super) fn allows_mailbox_for(&self, message: &Message) -> bool {
        let is_light = message.failures == 0 && weight(message) <= SMALL;
        self.total() < if is_light { MEMORY_MAX } else { BACKLOG_MAX }
    }

    pub(super) const fn release(&mut self, weight: usize) {
        self.messages -= weight;
    }
}

const fn weight(message: &Message) -> usize {
    MESSAGE_OVERHEAD + message.key.len() + message.body.len()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Idle,
    /// The key waits for a run slot.
    Ready(Arrival),
    Running,
}

/// The range of a key's messages that were left in the store.
#[derive(Debug, Clone)]
pub(super) struct Overflow {
    pub(super) after: Position,
    /// The last message of the range that a scan has seen. More may follow.
    pub(super) last: Position,
}

#[derive(Debug)]
struct Waiting {
    message: Message,
    is_prefetched: bool,
}

#[derive(Debug)]
pub(super) struct Mailbox {
    pub(super) phase: Phase,
    pub(super) overflow: Option<Overflow>,
    /// Whether a read of the overflow is queued or in flight.
    pub(super) is_read_queued: bool,
    /// The lanes whose held messages come before the overflow. The key keeps its overflow while it has any.
    pub(super) released: BTreeSet<Lane>,
    /// The lane whose held messages the key's read is for.
    pub(super) reading: Option<Lane>,
    /// Set while the key's messages are all held. It is boxed, because few keys have one.
    pub(super) pacing: Option<Box<Pacing>>,
    /// The look that the key's read is for.
    pub(super) look: Option<Look>,
    /// The messages that have not started, in the order of their positions.
    waiting: VecDeque<Waiting>,
    /// The weight of `waiting`.
    bytes: usize,
    /// How many messages run, or wait for their commit.
    unsettled: usize,
    window: usize,
    /// When the mailbox last went from empty to holding a message.
    filled_at: Instant,
    /// The size of the last message offered, as an estimate for the next ones.
    last_weight: usize,
}

impl Mailbox {
    pub(super) fn new(key: &str, now: Instant, memory: &mut Memory) -> Self {
        memory.mailboxes += MAILBOX_OVERHEAD + key.len();
        Self {
            phase: Phase::Idle,
            overflow: None,
            is_read_queued: false,
            released: BTreeSet::new(),
            reading: None,
            pacing: None,
            look: None,
            waiting: VecDeque::with_capacity(1),
            bytes: 0,
            unsettled: 0,
            window: WINDOW_MIN,
            filled_at: now,
            last_weight: SMALL,
        }
    }

    pub(super) fn remove(mut self, key: &str, memory: &mut Memory) {
        memory.mailboxes -= MAILBOX_OVERHEAD + key.len();
        self.clear(memory);
    }

    /// Drops the messages that wait, and returns their positions.
    pub(super) fn clear(&mut self, memory: &mut Memory) -> Vec<Position> {
        memory.messages -= std::mem::take(&mut self.bytes);
        let prefetched = self.waiting.iter().filter(|waiting| waiting.is_prefetched);
        memory.prefetched -= prefetched.map(|waiting| weight(&waiting.message)).sum::<usize>();
        std::mem::take(&mut self.waiting).into_iter().map(|waiting| waiting.message.position).collect()
    }

    pub(super) fn first(&self) -> Option<&Message> {
        self.waiting.front().map(|waiting| &waiting.message)
    }

    /// The ids of the messages that wait.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Bytes> {
        self.waiting.iter().map(|waiting| &waiting.message.position.id)
    }

    /// Whether the store has the outcome of every message that the mailbox has held.
    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.unsettled == 0
    }

    /// About how many messages fill the window.
    pub(super) fn rows_to_read(&self) -> usize {
        (self.window / self.last_weight).max(1)
    }

    /// Gives the message back if it does not fit. A store that cannot read by key scans the whole shard for an
    /// overflow, so its mailboxes get the largest window.
    pub(super) fn push(
        &mut self,
        message: Message,
        is_by_key: bool,
        now: Instant,
        memory: &mut Memory,
    ) -> Result<(), Message> {
        let weight = weight(&message);
        self.last_weight = weight;
        let is_prefetched = !self.waiting.is_empty();
        let window = if is_by_key { self.window } else { WINDOW_MAX };
        let prefetch_max = if self.window > WINDOW_MIN { PREFETCH_MAX } else { PREFETCH_MAX / 2 };
        if is_prefetched && (self.bytes + weight > window || memory.prefetched + weight > prefetch_max) {
            return Err(message);
        }
        if is_prefetched {
            memory.prefetched += weight;
        } else {
            self.filled_at = now;
        }
        memory.messages += weight;
        self.bytes += weight;
        let index = self.waiting.partition_point(|waiting| waiting.message.position < message.position);
        self.waiting.insert(index, Waiting { message, is_prefetched });
        Ok(())
    }

    /// Returns the first message, and the memory that it keeps until the store has its outcome.
    pub(super) fn start(&mut self, memory: &mut Memory) -> (Message, usize) {
        let Waiting { message, is_prefetched } = self.waiting.pop_front().expect("a key is ready only with a message");
        let weight = weight(&message);
        self.bytes -= weight;
        memory.prefetched -= if is_prefetched { weight } else { 0 };
        self.phase = Phase::Running;
        self.unsettled += 1;
        (message, weight)
    }

    /// Undoes `start`. The message has kept its memory.
    pub(super) fn put_back(&mut self, message: Message) {
        self.bytes += weight(&message);
        self.unsettled -= 1;
        self.waiting.push_front(Waiting { message, is_prefetched: false });
    }

    /// Ends a run. If the key now has to wait for a read, its window grows or shrinks by how quickly the mailbox
    /// drained.
    pub(super) fn handle_staged(&mut self, now: Instant) {
        self.phase = Phase::Idle;
        if self.waiting.is_empty() && self.overflow.is_some() {
            let window = if now - self.filled_at < QUICK { 4 * self.window } else { self.window / 2 };
            self.window = window.clamp(WINDOW_MIN, WINDOW_MAX);
            self.waiting.shrink_to(1);
        }
    }

    pub(super) const fn handle_settled(&mut self) {
        self.unsettled -= 1;
    }
}
