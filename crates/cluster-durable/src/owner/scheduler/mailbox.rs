//! The messages of one key that are in memory, and the bound on those of all keys.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::sources::Kind;
use crate::owner::admission::fair_queue::Arrival;
use crate::store::{Message, Position};

const MEMORY_MAX: usize = 32 * 1024 * 1024;

/// The rest is kept for first attempts at small messages that are new.
const BACKLOG_MAX: usize = MEMORY_MAX / 4 * 3;
const SMALL: usize = 4 * 1024;

/// For messages that wait behind another of their key. Keys that have not shown to be quick get only half.
const FURTHER_MAX: usize = MEMORY_MAX / 2;

/// What the tables and the allocator add.
const MESSAGE_OVERHEAD: usize = 320;
const MAILBOX_OVERHEAD: usize = 512;

/// A mailbox holds what its key handles in about a second, within these bytes.
const WINDOW_MIN: usize = 16 * 1024;
const WINDOW_MAX: usize = 1024 * 1024;
const QUICK: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// With those that run, or wait for their commit.
    messages: usize,
    further: usize,
    mailboxes: usize,
}

impl Memory {
    pub(super) const fn total(&self) -> usize {
        self.messages + self.mailboxes
    }

    pub(super) const fn has_room_to_read(&self, kind: Kind) -> bool {
        match kind {
            Kind::Front => true,
            Kind::Back => self.total() < BACKLOG_MAX,
            // Mailboxes that wait for their read could never make room.
            Kind::Key => self.messages < BACKLOG_MAX,
        }
    }

    /// Whether a message that the front has found gets a mailbox. Otherwise the back finds it again.
    pub(super) fn has_room_for_new(&self, message: &Message) -> bool {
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
    /// It waits for a place.
    Ready(Arrival),
    Running,
}

/// The messages that a mailbox had no room for.
#[derive(Debug, Clone)]
pub(super) struct Rest {
    pub(super) after: Position,
    /// The last one that a scan has seen.
    pub(super) last: Position,
}

#[derive(Debug)]
struct Waiting {
    message: Message,
    is_further: bool,
}

#[derive(Debug)]
pub(super) struct Mailbox {
    pub(super) phase: Phase,
    pub(super) rest: Option<Rest>,
    /// Whether a read of the rest has been asked for.
    pub(super) is_wanted: bool,
    /// In the order of their positions.
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// Those that run, or wait for their commit.
    unsettled: usize,
    window: usize,
    filled_at: Instant,
    last_weight: usize,
}

impl Mailbox {
    pub(super) fn new(key: &str, now: Instant, memory: &mut Memory) -> Self {
        memory.mailboxes += MAILBOX_OVERHEAD + key.len();
        Self {
            phase: Phase::Idle,
            rest: None,
            is_wanted: false,
            waiting: VecDeque::with_capacity(1),
            bytes: 0,
            unsettled: 0,
            window: WINDOW_MIN,
            filled_at: now,
            last_weight: SMALL,
        }
    }

    pub(super) fn remove(self, key: &str, memory: &mut Memory) {
        memory.mailboxes -= MAILBOX_OVERHEAD + key.len();
        memory.messages -= self.bytes;
        memory.further -= self.waiting.iter().filter(|it| it.is_further).map(|it| weight(&it.message)).sum::<usize>();
    }

    pub(super) fn first(&self) -> Option<&Message> {
        self.waiting.front().map(|waiting| &waiting.message)
    }

    /// Those of the messages that wait.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Bytes> {
        self.waiting.iter().map(|waiting| &waiting.message.position.id)
    }

    /// Whether the store has the outcome of all that it has held.
    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.unsettled == 0
    }

    /// How many messages to read for it.
    pub(super) fn appetite(&self) -> usize {
        (self.window / self.last_weight).max(1)
    }

    /// Gives the message back if there is no room. A store that cannot read by key reads the whole shard for the rest, so its
    /// mailboxes hold as much as they may.
    pub(super) fn push(
        &mut self,
        message: Message,
        is_by_key: bool,
        now: Instant,
        memory: &mut Memory,
    ) -> Result<(), Message> {
        let weight = weight(&message);
        self.last_weight = weight;
        let is_further = !self.waiting.is_empty();
        let window = if is_by_key { self.window } else { WINDOW_MAX };
        let further_max = if self.window > WINDOW_MIN { FURTHER_MAX } else { FURTHER_MAX / 2 };
        if is_further && (self.bytes + weight > window || memory.further + weight > further_max) {
            return Err(message);
        }
        if is_further {
            memory.further += weight;
        } else {
            self.filled_at = now;
        }
        memory.messages += weight;
        self.bytes += weight;
        let index = self.waiting.partition_point(|waiting| waiting.message.position < message.position);
        self.waiting.insert(index, Waiting { message, is_further });
        Ok(())
    }

    /// Returns the first message, and the memory that it keeps until it has settled.
    pub(super) fn start(&mut self, memory: &mut Memory) -> (Message, usize) {
        let Waiting { message, is_further } = self.waiting.pop_front().expect("a key is ready only with a message");
        let weight = weight(&message);
        self.bytes -= weight;
        memory.further -= if is_further { weight } else { 0 };
        self.phase = Phase::Running;
        self.unsettled += 1;
        (message, weight)
    }

    pub(super) fn handle_staged(&mut self, now: Instant) {
        self.phase = Phase::Idle;
        if self.waiting.is_empty() && self.rest.is_some() {
            let window = if now - self.filled_at < QUICK { 4 * self.window } else { self.window / 2 };
            self.window = window.clamp(WINDOW_MIN, WINDOW_MAX);
            self.waiting.shrink_to(1);
        }
    }

    pub(super) const fn handle_settled(&mut self) {
        self.unsettled -= 1;
    }
}
