//! Messages that were received from one peer and wait to be taken. The inbox is bounded: when it is full, the lanes
//! wait, and then the senders.
//!
//! Most applications never read an inbox. There a message is one for a channel that they do not serve, and it must not
//! hold up the sender's others. So an inbox that has never been read waits only a little for its first reader.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_transport::transport::CloseCode;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::delivery_log::Settling;
use crate::flow::read_budget::Reservation;
use crate::message::{Channel, PriorityRotation, Received};

/// How many messages of each priority may wait here; further ones wait at their senders.
const INBOX_LEN_MAX: usize = 100;

/// How long messages wait for the first reader: if the application does not have the peer; if it has, but the inbox is
/// full; and otherwise.
const GRACE_UNCLAIMED: Duration = Duration::from_secs(1);
const GRACE_FULL: Duration = Duration::from_secs(5);
const GRACE: Duration = Duration::from_secs(60);

/// Whether anybody reads an inbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Reader {
    /// The application has the peer, and may begin to read.
    #[default]
    Expected,
    /// The peer was made only to send.
    Unexpected,
    /// None came in time: messages are refused until one does.
    Missing,
    Present,
}

/// A received message, with the record that reports its outcome to the sender.
#[derive(Debug)]
pub(crate) struct Arrived {
    pub(crate) received: Received,
    pub(crate) number: u64,
    pub(crate) settling: Arc<Settling>,
    /// The room reserved for a long message, until the application has it.
    pub(crate) _held: Option<Reservation>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// By index of the priority.
    lanes: [VecDeque<Arrived>; 3],
    turns: PriorityRotation,
    /// Peers that share this inbox.
    peers: usize,
    closed: bool,
    reader: Reader,
    is_claimed: bool,
    /// When the last message was taken, or the first came.
    moved_at: Option<Instant>,
}

impl Waiting {
    fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    fn next(&mut self) -> Option<Arrived> {
        let waits = [0, 1, 2].map(|lane| !self.lanes[lane].is_empty());
        let lane = self.turns.next(waits)?;
        self.lanes[lane].pop_front()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// Locked for a push or a pop.
    waiting: Mutex<Waiting>,
    came: Notify,
    room: Notify,
    filled: Notify,
}

impl Inbox {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a message when there is room. Returns the message if nobody is going to read it.
    pub(crate) async fn put(&self, arrived: Arrived) -> Result<(), Arrived> {
        loop {
            let mut room = std::pin::pin!(self.room.notified());
            room.as_mut().enable();
            {
                let mut waiting = self.waiting();
                if waiting.closed || waiting.reader == Reader::Missing {
                    return Err(arrived);
                }
                if waiting.len() == 0 {
                    waiting.moved_at = Some(Instant::now());
                }
                let lane = &mut waiting.lanes[arrived.received.priority.index()];
                if lane.len() < INBOX_LEN_MAX {
                    lane.push_back(arrived);
                    drop(waiting);
                    self.came.notify_one();
                    self.filled.notify_one();
                    return Ok(());
                }
            }
            room.await;
        }
    }

    /// Takes the next message; `None` if the inbox is closed. Higher priorities come more often, as in a sender's
    /// queue.
    pub(crate) async fn receive(&self) -> Option<Received> {
        loop {
            let mut came = std::pin::pin!(self.came.notified());
            came.as_mut().enable();
            {
                let mut waiting = self.waiting();
                waiting.reader = Reader::Present;
                if let Some(arrived) = waiting.next() {
                    waiting.moved_at = Some(Instant::now());
                    let more = waiting.len() > 0;
                    drop(waiting);
                    // All of them: they wait for room in different priorities.
                    self.room.notify_waiters();
                    // Wakes another receiver for the remaining messages.
                    if more {
                        self.came.notify_one();
                    }
                    arrived.settling.settle(arrived.number, CloseCode::DONE);
                    return Some(arrived.received);
                }
                if waiting.closed {
                    self.came.notify_one();
                    return None;
                }
            }
            came.await;
        }
    }

    /// Notes whether the application has the peer, through which it could read.
    pub(crate) fn set_claimed(&self, is_claimed: bool) {
        let mut waiting = self.waiting();
        if waiting.reader != Reader::Present && !waiting.is_claimed {
            waiting.reader = if is_claimed { Reader::Expected } else { Reader::Unexpected };
            waiting.is_claimed = is_claimed;
        }
    }

    /// Waits until a message has been added since the last call.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// The channel of a waiting message, and since when none has been taken.
    pub(crate) fn unread(&self) -> Option<(Channel, Instant)> {
        let waiting = self.waiting();
        Some((waiting.lanes.iter().find_map(VecDeque::front)?.received.channel, waiting.moved_at?))
    }

    /// Returns the messages to refuse, if the first reader has not come in time. A node without any handler for
    /// messages is likely to read here, and has no others that these could hold up.
    pub(crate) fn expire(&self, has_handlers: bool) -> Vec<Arrived> {
        let mut waiting = self.waiting();
        let grace = match waiting.reader {
            Reader::Present | Reader::Missing => return Vec::new(),
            Reader::Unexpected if has_handlers => GRACE_UNCLAIMED,
            _ if waiting.len() >= INBOX_LEN_MAX => GRACE_FULL,
            _ => GRACE,
        };
        if waiting.moved_at.is_none_or(|at| at.elapsed() < grace) {
            return Vec::new();
        }
        waiting.reader = Reader::Missing;
        let expired = waiting.lanes.iter_mut().flat_map(std::mem::take).collect();
        drop(waiting);
        self.room.notify_waiters();
        expired
    }

    /// Adds a peer, unless the inbox is closed. Returns whether it was added.
    pub(crate) fn join(&self) -> bool {
        let mut waiting = self.waiting();
        waiting.peers += usize::from(!waiting.closed);
        !waiting.closed
    }

    /// Removes a peer. When the last one has left, closes the inbox and refuses the waiting messages. Returns whether
    /// the inbox is closed.
    pub(crate) fn leave(&self) -> bool {
        let mut waiting = self.waiting();
        waiting.peers -= 1;
        if waiting.peers > 0 {
            return false;
        }
        waiting.closed = true;
        let left: Vec<Arrived> = waiting.lanes.iter_mut().flat_map(std::mem::take).collect();
        drop(waiting);
        for arrived in left {
            arrived.settling.settle(arrived.number, CloseCode::UNSUPPORTED);
        }
        self.came.notify_one();
        self.room.notify_waiters();
        true
    }
}
