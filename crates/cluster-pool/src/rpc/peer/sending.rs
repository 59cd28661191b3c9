//! Puts messages into the queue of a peer.

use std::convert::Infallible;

use bytes::Bytes;

use super::Peer;
use super::error::{RejectReason, Rejected};
use super::lifecycle::PeerState;
use super::queue::Overflow;
use crate::context;
use crate::messaging::packing;
use crate::messaging::{Message, NotSent, Outcome, Priority, Ticket};
use crate::planted::Bug;
use crate::transport::LinkClass;

impl Peer {
    /// Queues a message and returns as soon as it is queued. The ticket resolves to its outcome.
    ///
    /// # Errors
    /// The message was rejected, and is handed back: the queue is full and the [`Overflow`] setting makes no room for
    /// it, the message is too long, or the peer is closed.
    ///
    /// # Cancel safety
    /// Safe: a message whose ticket was not returned was not queued. With [`Overflow::Wait`] the caller loses its place
    /// in line.
    pub async fn send(&self, message: Message) -> Result<Ticket, Rejected> {
        let Ok(queued) = self.send_lazily(message.priority, || Ok::<_, Infallible>(message)).await;
        queued
    }

    /// Like [`send`](Self::send), but the message, of this priority, is made only once it is the next to be queued:
    /// callers that wait hold none.
    ///
    /// # Errors
    /// That of `make`, and within, as for [`send`](Self::send).
    ///
    /// # Cancel safety
    /// As for [`send`](Self::send).
    #[doc(hidden)]
    pub async fn send_lazily<E>(
        &self,
        priority: Priority,
        make: impl FnOnce() -> Result<Message, E>,
    ) -> Result<Result<Ticket, Rejected>, E> {
        let shared = self.shared();
        let _first = match shared.config.overflow {
            // First come, first served: a later caller must not take room that an earlier one has waited for. The
            // semaphore is never closed.
            Overflow::Wait => shared.lines[priority.index()].acquire().await.ok(),
            Overflow::DropOldest | Overflow::Refuse => None,
        };
        let (mut message, plain) = self.pack(make()?);
        loop {
            let mut room = std::pin::pin!(shared.room.notified());
            room.as_mut().enable();
            match self.enqueue(message) {
                Err(Rejected { reason: RejectReason::Full { .. }, message: back, .. })
                    if shared.config.overflow == Overflow::Wait =>
                {
                    message = back;
                }
                outcome => return Ok(outcome.map_err(|rejected| self.hand_back(rejected, plain))),
            }
            room.await;
        }
    }

    /// Like [`send`](Self::send), but never waits: with [`Overflow::Wait`] a full queue hands the message back.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub fn try_send(&self, message: Message) -> Result<Ticket, Rejected> {
        let (message, plain) = self.pack(message);
        self.enqueue(message).map_err(|rejected| self.hand_back(rejected, plain))
    }

    /// The message, packed if the current link's receiver can unpack it, and its plain body in case it is handed back.
    fn pack(&self, mut message: Message) -> (Message, Bytes) {
        let (shared, plain) = (self.shared(), message.body.clone());
        let link = message.compression.and_then(|_| shared.pool.current(LinkClass::Data, &shared.node));
        let fits = plain.len() <= shared.config.message_len_max;
        let packed = link.filter(|_| fits).and_then(|l| packing::pack(&plain, message.compression, l.remote().unpacks));
        if let Some(body) = packed {
            (message.body, message.is_packed) = (body, true);
        }
        (message, plain)
    }

    fn hand_back(&self, mut rejected: Rejected, plain: Bytes) -> Rejected {
        let shared = self.shared();
        if !shared.pool.has(Bug::RejectedUncounted) {
            shared.state().metrics.rejected += 1;
        }
        (rejected.message.body, rejected.message.is_packed) = (plain, false);
        rejected
    }

    fn enqueue(&self, mut message: Message) -> Result<Ticket, Rejected> {
        let shared = self.shared();
        context::trace_here(&mut message.headers);
        let reject = |reason, message| Err(Rejected { node: shared.node.clone(), reason, message });
        let (len, max) = (message.body.len(), shared.config.message_len_max);
        if len > max {
            return reject(RejectReason::TooLong { len, max }, message);
        }
        let now = shared.now();
        let mut state = shared.state();
        let full = RejectReason::Full { len: state.queue.len(), bytes: state.queue.bytes() };
        if state.course.state() == PeerState::Closed {
            return reject(RejectReason::Closed, message);
        }
        let mut dropped = Vec::new();
        if !state.queue.has_room_for(&message) {
            let made = match shared.config.overflow {
                Overflow::DropOldest => state.queue.make_room_for(&message),
                Overflow::Refuse | Overflow::Wait => None,
            };
            match made {
                Some(made_room) => dropped = made_room,
                None => {
                    cluster_sites::reachable!(crate::sites::QUEUE_FULL);
                    return reject(full, message);
                }
            }
        }
        let (outcome, ticket) = Ticket::new();
        let (expiry, first) = (state.queue.next_expiry(), !state.queue.holds(message.priority));
        state.queue.push(message, outcome, now);
        let wake = first || state.queue.next_expiry() < expiry;
        state.metrics.queued += 1;
        drop(state);
        shared.end_all(dropped, Outcome::NotSent(NotSent::Dropped));
        // A driver that already has messages of this priority looks again when it can send more of them.
        if wake {
            shared.wake.notify_one();
        }
        Ok(ticket)
    }
}
