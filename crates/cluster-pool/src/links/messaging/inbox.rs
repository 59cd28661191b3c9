//! Messages that were received from one peer and wait to be taken. The inbox is bounded: when it is full, the lanes
//! wait, and then the senders.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use cluster_types::Life;
use tokio::sync::Notify;

use super::headers::Headers;
use super::message::{Channel, Priority};
use super::order::PriorityRotation;
use super::settling::Settling;
use crate::read_budget::Reservation;
use crate::transport::CloseCode;

/// How many messages of each priority may wait here; further ones wait at their senders. As many as a sender's own
/// queue holds.
const INBOX_LEN_MAX: usize = 100;

/// A message received from a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Received {
    /// The channel that it was sent to.
    pub channel: Channel,
    /// Its headers.
    pub headers: Headers,
    /// Its content.
    pub body: Bytes,
    /// The priority with which it was sent.
    pub priority: Priority,
    /// The life of the peer that sent it.
    pub life: Life,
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
}

impl Inbox {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a message when there is room. Returns the message if the inbox is closed.
    pub(crate) async fn put(&self, arrived: Arrived) -> Result<(), Arrived> {
        loop {
            let mut room = std::pin::pin!(self.room.notified());
            room.as_mut().enable();
            {
                let mut waiting = self.waiting();
                if waiting.closed {
                    return Err(arrived);
                }
                let lane = &mut waiting.lanes[arrived.received.priority.index()];
                if lane.len() < INBOX_LEN_MAX {
                    lane.push_back(arrived);
                    drop(waiting);
                    self.came.notify_one();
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
                if let Some(arrived) = waiting.next() {
                    let more = waiting.len() > 0;
                    drop(waiting);
                    self.room.notify_one();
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
