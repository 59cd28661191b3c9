//! Puts messages into the queue of a peer, with backpressure.
//!
//! A sender that has to wait goes through two queues. That of its flow keeps the order. Its first sender then joins the
//! [wait list](super::queue::wait_list) of the lane, which hands out room.
//!
//! Waiting can deadlock, if the receiver is itself waiting for this sender, as when two nodes' handlers send to each
//! other. So a sender also watches its flow. If that does not move, the sender gets a [`Bypass`]: it uses the queue's
//! reserve, or is rejected.
//!
//! [`Peer::queue`] does the waiting, and [`Peer::enqueue`] makes each attempt under the peer's lock. A message needs
//! room in its lane and, if it has a key, within that key's own limit. A rejected message is handed back with its
//! original body, so every rejection must pass through [`Peer::hand_back`].
//!
//! A sender may give up at any await: dropping its position and its [`WaitListEntry`] wakes those behind it. Only a
//! queued message counts in `flows` and `metrics.queued`, and it must then get its outcome through
//! `Shared::resolve_all`. Its time to live counts from when it is queued, not from when its sender began to wait.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cluster_sites::planted;
use cluster_transport::LinkClass;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Peer;
use super::error::{RejectReason, Rejected};
use super::lifecycle::PeerState;
use super::queue::flows::{Bypass, Flow};
use super::queue::{IDLE_KEYS_ROOM, Overflow, WithdrawalId, weight_of};
use super::shared::Shared;
use crate::flow::key_order::Position;
use crate::flow::read_budget::STALL_TIMEOUT;
use crate::flow::stalls::{REPORT_AFTER, StallKind};
use crate::handler::context::{self, Work};
use crate::message::{Message, NotSent, Outcome, Priority, Ticket, compression};
use crate::sync::any_executor::anywhere;

impl Peer {
    /// Queues a message and returns as soon as it is queued. The ticket resolves to its outcome.
    ///
    /// # Errors
    /// The message was rejected, and is handed back: the queue is full and the [`Overflow`] setting makes no room for
    /// it, the message is too long, or the peer is closed.
    ///
    /// # Cancel safety
    /// Safe: a message whose ticket was not returned was not queued. With [`Overflow::Wait`] the caller loses its
    /// position among those that wait.
    #[expect(clippy::result_large_err, reason = "it is the caller's own message")]
    pub async fn send(&self, mut message: Message) -> Result<Ticket, Rejected> {
        // While nobody waits, a message that finds room needs no position. Any other is tried again below.
        if message.compression.is_none() && self.shared().flow_order.len() == 0 {
            match self.enqueue(message, None, None, None) {
                Ok(ticket) => return Ok(ticket),
                Err(rejected) => message = rejected.message,
            }
        }
        let flow = Flow::of(&message);
        // Boxed, so that the callers above do not move its large state.
        let Ok(queued) = Box::pin(self.queue(flow, None, None, async { Ok::<_, Infallible>(message) })).await;
        queued
    }

    /// Queues a message once those that came before it in its flow are queued. `make` is awaited only then, so a sender
    /// that waits for its turn holds no message. It must make a message of `flow`, and the outer error is its own.
    /// `deadline` is that of a request with a key, and becomes its time to live. It does not end the wait: the caller
    /// drops this future for that, which leaves nothing queued.
    pub(super) async fn queue<E>(
        &self,
        flow: Flow,
        deadline: Option<Instant>,
        withdrawal: Option<WithdrawalId>,
        make: impl Future<Output = Result<Message, E>>,
    ) -> Result<Result<Ticket, Rejected>, E> {
        let shared = self.shared();
        let waits = shared.config.overflow == Overflow::Wait;
        let bypass_needed = pin!(self.bypass_needed(flow));
        let mut bypass_needed = pin!(anywhere(bypass_needed));
        // First come, first served: a later caller must not take room that an earlier one has waited for.
        let position = shared.flow_order.enter(flow);
        let mut bypass = tokio::select! {
            biased;
            () = position.first() => None,
            bypass = &mut bypass_needed, if waits => Some(bypass),
        };
        if let (Some(_), Flow::Key(_)) = (bypass, flow) {
            // Nothing may overtake within a key, so those before this caller must stop waiting too. Their
            // `bypass_needed` finds this bypass. In the flow of a priority, a sender with a bypass overtakes those that
            // wait.
            shared.state.lock().flows.set_bypass(flow, Bypass::Everybody);
            position.first().await;
        }
        let (mut message, plain) = self.pack(make.await?);
        let mut entry = None;
        loop {
            message.time_to_live = deadline.map(|deadline| deadline - Instant::now()).or(message.time_to_live);
            match self.enqueue(message, entry.take(), bypass, withdrawal) {
                Err(Rejected { reason: RejectReason::Full { .. }, message: back, .. }) if waits && bypass.is_none() => {
                    message = back;
                }
                outcome => return Ok(outcome.map_err(|rejected| self.hand_back(rejected, plain))),
            }
            tokio::select! {
                biased;
                found = &mut bypass_needed => bypass = Some(found),
                granted = self.room_for(&message, &position) => entry = granted,
            }
        }
    }

    /// Waits for room in the message's key, and only then in its lane: a full key must not hold up the lane's wait
    /// list. Returns `None` if the peer is closed.
    async fn room_for(&self, message: &Message, in_flow: &Position<Flow>) -> Option<WaitListEntry<'_>> {
        let shared = self.shared();
        let fits_key = || {
            let state = shared.state.lock();
            state.lifecycle.state() == PeerState::Closed || state.flows.full(message).is_none()
        };
        if !fits_key() {
            // `Shared::resolve_all` has this checked again after each outcome of the key, and so does closing the peer.
            in_flow.until(fits_key).await;
        }
        let as_idle_key = async {
            in_flow.until(|| shared.state.lock().is_of_idle_key(message)).await;
            self.wait_in(IDLE_KEYS_ROOM, message).await
        };
        tokio::select! {
            biased;
            entry = self.wait_in(message.lane(), message) => entry,
            entry = as_idle_key, if message.order_key.is_some() => entry,
        }
    }

    /// Waits in the wait list of one room. Returns `None` if the peer is closed.
    async fn wait_in(&self, room: usize, message: &Message) -> Option<WaitListEntry<'_>> {
        let shared = self.shared();
        let (wakeup, woken) = oneshot::channel();
        let entry = {
            let mut state = shared.state.lock();
            if state.lifecycle.state() == PeerState::Closed {
                return None;
            }
            WaitListEntry { shared, room, number: state.wait_lists[room].enter(weight_of(message), wakeup) }
        };
        // Starts the driver's watchdog, which takes back room that a woken sender has not used.
        shared.queued.notify_one();
        shared.offer_room();
        let _dropped = woken.await;
        Some(entry)
    }

    /// Returns when the caller must stop waiting for a flow that does not move, because that may be waiting for it.
    ///
    /// A handler stops after a second without progress. Any other sender stops after ten, and only if a handler of this
    /// node's messages is stalled too. Either stops without that wait if the flow already has a bypass that covers it.
    async fn bypass_needed(&self, flow: Flow) -> Bypass {
        let shared = self.shared();
        if planted!(HandlersWaitToSend) {
            return std::future::pending().await;
        }
        let (bypass, timeout) = match context::current_work() {
            Some(Work::Message | Work::Request) => (Bypass::Handlers, STALL_TIMEOUT),
            Some(Work::Stream) | None => (Bypass::Everybody, REPORT_AFTER),
        };
        // Any task may be what a stuck handler waits for, as an actor with a full mailbox is.
        let is_handler_stuck = || shared.router.stalls().iter().any(|stall| stall.kind == StallKind::IncomingMessages);
        loop {
            let (known, moved_at, is_empty) = {
                let flows = &shared.state.lock().flows;
                (flows.bypass(flow), flows.moved_at(flow), !flows.has(flow))
            };
            let still_for = moved_at.map_or(Duration::ZERO, |at| shared.now().since(at));
            if known >= Some(bypass) || still_for >= timeout && (bypass == Bypass::Handlers || is_handler_stuck()) {
                return bypass;
            }
            // Nothing wakes this loop, so it polls for a bypass that another sender has recorded. An empty flow has
            // none, and there may be very many, so its sender sleeps until its timeout. For an empty key, `moved_at` is
            // when any key last moved.
            let quiet_for = if is_empty { timeout.saturating_sub(still_for) } else { Duration::ZERO };
            tokio::time::sleep(STALL_TIMEOUT.min(timeout / 4).max(quiet_for)).await;
        }
    }

    /// Like [`send`](Self::send), but never waits: with [`Overflow::Wait`] a full queue hands the message back. It
    /// also counts as full while other senders wait for the same room.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    #[expect(clippy::result_large_err, reason = "it is the caller's own message")]
    pub fn try_send(&self, message: Message) -> Result<Ticket, Rejected> {
        let (message, plain) = self.pack(message);
        self.enqueue(message, None, None, None).map_err(|rejected| self.hand_back(rejected, plain))
    }

    /// The message, packed if the current link's receiver can unpack it, and its plain body in case it is handed back.
    /// Without a link it stays plain. So does one that is too long, so that `enqueue` rejects it by its plain length.
    fn pack(&self, mut message: Message) -> (Message, Bytes) {
        let (shared, plain) = (self.shared(), message.body.clone());
        let link = message.compression.and_then(|_| shared.pool.current(LinkClass::Data, &shared.node));
        let fits = plain.len() <= shared.config.message_len_max;
        let packed =
            link.filter(|_| fits).and_then(|l| compression::pack(&plain, message.compression, l.remote().unpacks));
        if let Some(body) = packed {
            (message.body, message.is_packed) = (body, true);
        }
        (message, plain)
    }

    /// Counts a rejection, and restores the message's uncompressed body.
    fn hand_back(&self, mut rejected: Rejected, plain: Bytes) -> Rejected {
        let shared = self.shared();
        if !planted!(RejectedUncounted) {
            shared.state.lock().metrics.rejected += 1;
        }
        (rejected.message.body, rejected.message.is_packed) = (plain, false);
        rejected
    }

    /// Queues the message now, or rejects it. A sender that has waited passes its `entry`, for which room may have been
    /// set aside. With a `bypass`, the message may use the reserve.
    #[expect(clippy::result_large_err, reason = "it is the caller's own message")]
    fn enqueue(
        &self,
        mut message: Message,
        entry: Option<WaitListEntry<'_>>,
        bypass: Option<Bypass>,
        withdrawal: Option<WithdrawalId>,
    ) -> Result<Ticket, Rejected> {
        let shared = self.shared();
        // Adds the current trace to the headers, unless they name one. This changes the weight, so it comes first. A
        // message that is handed back keeps these headers.
        context::inherit_trace(&mut message.headers);
        let reject = |reason, message| Err(Rejected { node: shared.node.clone(), reason, message });
        let (len, max) = (message.body.len(), shared.config.message_len_max);
        if len > max {
            return reject(RejectReason::TooLong { len, max }, message);
        }
        if let Err(too_long) = message.headers.check() {
            return reject(too_long.reason(), message);
        }
        let now = shared.now();
        let mut state = shared.state.lock();
        let full_key = state.flows.full(&message);
        let (lane, is_of_idle_key) = (message.lane(), state.is_of_idle_key(&message));
        let granted = entry.as_ref().filter(|entry| state.wait_lists[entry.room].leave(entry.number));
        let admits = |room: &usize| state.wait_lists[*room].admits(weight_of(&message), state.queue.room(*room));
        let mut rooms = [lane].into_iter().chain(is_of_idle_key.then_some(IDLE_KEYS_ROOM));
        let room = granted.map(|entry| entry.room).or_else(|| rooms.find(admits));
        let of_lane = state.queue.room(lane);
        let (len, bytes) = full_key.unwrap_or((of_lane.len, of_lane.bytes));
        let full = RejectReason::Full { len, bytes };
        if state.lifecycle.state() == PeerState::Closed {
            return reject(RejectReason::Closed, message);
        }
        let mut dropped = Vec::new();
        if full_key.is_some() || room.is_none() {
            // The messages that were dropped to make room, or `None` if there is no room.
            let made = match (shared.config.overflow, bypass) {
                (_, Some(bypass)) => {
                    // Later senders of this flow, of the same kind, then need not wait out their own timeouts.
                    state.flows.set_bypass(Flow::of(&message), bypass);
                    let reserve = shared.config.queue_reserve_bytes;
                    // One key takes half of it at most, and so leaves room for others in the window of their lane.
                    let fits_key = full_key.is_none() || bytes < reserve / 2;
                    (fits_key && state.queue.has_reserve_for(&message, reserve)).then(Vec::new)
                }
                (Overflow::DropOldest, None) if full_key.is_none() => state.queue.make_room_for(&message),
                (_, None) => None,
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
        let (expiry, first) = (state.queue.next_expiry(), !state.queue.holds(lane));
        let may_pass = message.order_key.is_some_and(|key| !state.flows.has(Flow::Key(key)));
        let was_idle = state.flows.is_empty();
        state.flows.add(&message, now);
        state.queue.push(message, room.unwrap_or(lane), outcome, withdrawal, now);
        let wake = first || may_pass || state.queue.next_expiry() < expiry;
        state.metrics.queued += 1;
        drop(state);
        shared.resolve_all(dropped, Outcome::NotSent(NotSent::Dropped));
        // The watchdog sleeps while nothing is outstanding.
        if was_idle {
            shared.queued.notify_one();
        }
        // The driver needs waking only for the first message of a lane or a key, or an earlier expiry. Otherwise it
        // looks again when it can send more.
        if wake {
            shared.wake.notify_one();
        }
        Ok(ticket)
    }
}

/// Like `send`, but the message, of this priority, is made only once it is the next to be queued:
/// callers that wait hold none.
///
/// # Errors
/// That of `make`, and within, as for `send`.
///
/// # Cancel safety
/// As for `send`.
pub async fn send_lazily<E>(
    peer: &Peer,
    priority: Priority,
    make: impl FnOnce() -> Result<Message, E>,
) -> Result<Result<Ticket, Rejected>, E> {
    peer.queue(Flow::Priority(priority), None, None, async { make() }).await
}

/// A sender's entry in the wait list of a room, which is left by dropping this; leaving twice does no harm. The drop
/// offers unused room to the others. It takes the peer's lock, so it must not be dropped under that lock. In `enqueue`
/// it is a parameter, and so is dropped after the guard.
struct WaitListEntry<'a> {
    shared: &'a Shared,
    room: usize,
    number: u64,
}

impl Drop for WaitListEntry<'_> {
    fn drop(&mut self) {
        self.shared.state.lock().wait_lists[self.room].leave(self.number);
        self.shared.offer_room();
    }
}
