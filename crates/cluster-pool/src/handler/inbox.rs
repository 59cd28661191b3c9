//! Messages that were received from one peer and wait to be taken. The inbox is bounded: when it is full, the lanes
//! wait, and then the senders.
//!
//! Most applications never read an inbox. There a message is one for a channel that they do not serve, and it must not
//! hold up the sender's others. So an inbox that has never been read waits only a little for its first reader.
//!
//! Every entry must be settled in its delivery log, or its sender gets no outcome. `receive` and [`Inbox::leave`] do
//! that themselves. For the entries that `put` and `expire` return, the caller must.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_transport::CloseCode;
use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::delivery_log::DeliveryLog;
use crate::flow::read_budget::Reservation;
use crate::message::{Channel, PriorityRotation, Received};

/// How many messages of each priority may wait here; further ones wait at their senders.
const INBOX_LEN_MAX: usize = 100;

/// How long messages wait for the first reader if the application does not have the peer, and so cannot read.
const GRACE_UNCLAIMED: Duration = Duration::from_secs(1);
/// How long they wait if `INBOX_LEN_MAX` or more have gathered, so that the sender may be held up.
const GRACE_FULL: Duration = Duration::from_secs(5);
/// How long they wait otherwise.
const GRACE: Duration = Duration::from_secs(60);

/// Whether anybody reads an inbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Reader {
    /// The application has the peer, and may begin to read. This is assumed until `set_claimed` says otherwise.
    #[default]
    Expected,
    /// The peer was made only to send.
    Unexpected,
    /// None came in time: messages are refused until one does.
    Missing,
    /// The application has read at least once. Its messages never expire.
    Present,
}

/// A received message, with the record that reports its outcome to the sender.
#[derive(Debug)]
pub(crate) struct InboxEntry {
    pub(crate) received: Received,
    /// The message's number in `deliveries`.
    pub(crate) number: u64,
    pub(crate) deliveries: Arc<DeliveryLog>,
    /// The room reserved for a long message, until the application has it.
    pub(crate) _held: Option<Reservation>,
}

#[derive(Debug, Default)]
struct State {
    /// By index of the priority, the highest first. Messages with a key also wait under their priority.
    lanes: [VecDeque<InboxEntry>; 3],
    /// Chooses among the priorities that have messages: six of ten are high, three normal and one low.
    rotation: PriorityRotation,
    /// Peers that share this inbox.
    peers: usize,
    /// Set when the last peer has left. The inbox is never opened again.
    closed: bool,
    reader: Reader,
    /// Whether the application has ever had the peer.
    is_claimed: bool,
    /// When the last message was taken, or the first came.
    moved_at: Option<Instant>,
}

impl State {
    fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    fn next(&mut self) -> Option<InboxEntry> {
        let waits = [0, 1, 2].map(|lane| !self.lanes[lane].is_empty());
        let lane = self.rotation.next(waits)?;
        self.lanes[lane].pop_front()
    }
}

/// The inbox for one sender.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// Locked for a push or a pop.
    state: Mutex<State>,
    /// Wakes a reader.
    added: Notify,
    /// Wakes the lanes that wait to add a message.
    room: Notify,
    /// Wakes the peer's watchdog, which reports or expires unread messages.
    filled: Notify,
}

impl Inbox {
    /// Adds a message when there is room. Returns the message if nobody is going to read it. If the future is dropped,
    /// the message is dropped without being settled. The lane's guard then takes its number back, so that a repeat
    /// counts as new, or on the keyed lane settles it as failed.
    #[expect(clippy::result_large_err, reason = "it is the caller's own message")]
    pub(crate) async fn put(&self, entry: InboxEntry) -> Result<(), InboxEntry> {
        loop {
            let mut room = std::pin::pin!(self.room.notified());
            room.as_mut().enable();
            {
                let mut state = self.state.lock();
                if state.closed || state.reader == Reader::Missing {
                    return Err(entry);
                }
                if state.len() == 0 {
                    state.moved_at = Some(Instant::now());
                }
                let lane = &mut state.lanes[entry.received.priority.index()];
                if lane.len() < INBOX_LEN_MAX {
                    lane.push_back(entry);
                    drop(state);
                    self.added.notify_one();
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
            let mut added = std::pin::pin!(self.added.notified());
            added.as_mut().enable();
            {
                let mut state = self.state.lock();
                state.reader = Reader::Present;
                if let Some(entry) = state.next() {
                    state.moved_at = Some(Instant::now());
                    let more = state.len() > 0;
                    drop(state);
                    // All of them: they wait for room in different priorities.
                    self.room.notify_waiters();
                    // Wakes another receiver for the remaining messages.
                    if more {
                        self.added.notify_one();
                    }
                    entry.deliveries.settle(entry.number, CloseCode::DONE);
                    return Some(entry.received);
                }
                if state.closed {
                    self.added.notify_one();
                    return None;
                }
            }
            added.await;
        }
    }

    /// Notes whether the application has the peer, through which it could read. The manager also makes peers only to
    /// send, which are unclaimed until the application asks for them. A claim is never taken back. Until the claim,
    /// each call also ends the state `Missing`, so that messages wait again.
    pub(crate) fn set_claimed(&self, is_claimed: bool) {
        let mut state = self.state.lock();
        if state.reader != Reader::Present && !state.is_claimed {
            state.reader = if is_claimed { Reader::Expected } else { Reader::Unexpected };
            state.is_claimed = is_claimed;
        }
    }

    /// Waits until a message has been added since the last call.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// The channel of a waiting message, and since when none has been taken.
    pub(crate) fn unread(&self) -> Option<(Channel, Instant)> {
        let state = self.state.lock();
        Some((state.lanes.iter().find_map(VecDeque::front)?.received.channel, state.moved_at?))
    }

    /// Returns the messages to refuse, if the first reader has not come in time. `has_handlers` says whether the node
    /// has a handler for messages on any channel. One without is likely to read here, and has no other messages that
    /// these could hold up, so it gets the longer grace.
    pub(crate) fn expire(&self, has_handlers: bool) -> Vec<InboxEntry> {
        let mut state = self.state.lock();
        let grace = match state.reader {
            Reader::Present | Reader::Missing => return Vec::new(),
            Reader::Unexpected if has_handlers => GRACE_UNCLAIMED,
            _ if state.len() >= INBOX_LEN_MAX => GRACE_FULL,
            _ => GRACE,
        };
        if state.moved_at.is_none_or(|at| at.elapsed() < grace) {
            return Vec::new();
        }
        state.reader = Reader::Missing;
        let expired = state.lanes.iter_mut().flat_map(std::mem::take).collect();
        drop(state);
        self.room.notify_waiters();
        expired
    }

    /// Adds a peer, unless the inbox is closed. Returns whether it was added.
    pub(crate) fn join(&self) -> bool {
        let mut state = self.state.lock();
        state.peers += usize::from(!state.closed);
        !state.closed
    }

    /// Removes a peer. When the last one has left, closes the inbox and refuses the waiting messages. Returns whether
    /// the inbox is closed.
    pub(crate) fn leave(&self) -> bool {
        let mut state = self.state.lock();
        state.peers -= 1;
        if state.peers > 0 {
            return false;
        }
        state.closed = true;
        let left: Vec<InboxEntry> = state.lanes.iter_mut().flat_map(std::mem::take).collect();
        drop(state);
        for entry in left {
            // The sender learns that nothing was done, as for a channel without a handler.
            entry.deliveries.settle(entry.number, CloseCode::UNSUPPORTED);
        }
        self.added.notify_one();
        self.room.notify_waiters();
        true
    }
}
