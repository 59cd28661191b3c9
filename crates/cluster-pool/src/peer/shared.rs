//! The state that a peer's handles and driver share, and the changes that must wake others: a step of the lifecycle,
//! the outcome of messages, freed room, and closing.
//!
//! The pure parts (queue, flows, lifecycle, metrics) lie under one lock. They count time from `origin`, and
//! [`Shared::now`] and [`Shared::at`] convert from and to tokio's clock.
//!
//! The lock is not reentrant, and most methods of [`Shared`] take it, so callers must not hold it. Every message that
//! leaves the queue for good must pass through [`Shared::resolve_all`], which keeps the flows, the metrics and the
//! waiting senders in step.
//!
//! # The way of a message
//!
//! 1. Its sender waits in `flow_order` until it is the first of its flow. With an order key, it then waits there until
//!    the message fits into the 4 MiB that one key may have outstanding.
//! 2. If the lane is full, the sender waits in `wait_lists` until [`Shared::offer_room`] sets room aside for it. Up to
//!    here the sender owns the message, so emptying the queue does not affect it.
//! 3. The message enters `queue` and `flows` together. The queue counts only its own contents, so room that is set
//!    aside stays valid whatever is removed, and the reserve is only an excess over its limits.
//! 4. The driver's session takes it out of `queue` to write it, and may put it back if the link ends. It stays in
//!    `flows` until `resolve_all`. For a request with a key, the caller turns that outcome into its reply or a
//!    `PeerError`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_sites::crossing;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, NodeId};
use tokio::sync::{Notify, broadcast};

use super::admission::Admission;
use super::config::PeerConfig;
use super::lifecycle::{Lifecycle, PeerEvent, PeerState};
use super::metrics::PeerMetrics;
use super::queue::flows::{Flow, Flows};
use super::queue::wait_list::WaitList;
use super::queue::{QueuedMessage, ROOMS, SendQueue, WithdrawalId};
use crate::flow::key_order::KeyOrder;
use crate::handler::inbox::Inbox;
use crate::message::{LANES, Message, NotSent, Outcome, Unknown};
use crate::pool::ConnectionPool;
use crate::router::Router;
use crate::sync::latest::Latest;

#[derive(Debug)]
pub(super) struct Shared {
    /// Tells its messages apart from those of other peers for the same node.
    pub(super) series: u64,
    pub(super) node: NodeId,
    pub(super) pool: ConnectionPool,
    pub(super) config: PeerConfig,
    pub(super) origin: tokio::time::Instant,
    /// Locked for a few lines at a time, never across an await.
    pub(super) state: Mutex<State>,
    /// Notified when the driver has something to do. Use `notify_one`, which is remembered if the driver is not
    /// waiting.
    pub(super) wake: Notify,
    /// The senders whose messages are not queued yet. One that waits for its key's limit checks again only when woken.
    pub(super) flow_order: KeyOrder<Flow>,
    /// Wakes the driver's watchdog when a message is queued and none was outstanding, or a sender begins to wait.
    pub(super) queued: Notify,
    /// Notified when every queued message has an outcome.
    pub(super) ended: Notify,
    /// The lifecycle's state, for callers that wait for it to change.
    pub(super) status: Latest<PeerState>,
    pub(super) events: broadcast::Sender<PeerEvent>,
    pub(super) admission: Admission,
    pub(super) router: Router,
    /// Shared with the router, which fills it, and with other peers for the same node.
    pub(super) inbox: Arc<Inbox>,
    /// Cleared when the peer is closed, so that it leaves the inbox only once.
    pub(super) has_inbox: AtomicBool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) addr: SocketAddr,
    pub(super) queue: SendQueue,
    /// What each flow has outstanding, and when the receiver last settled any of it.
    pub(super) flows: Flows,
    /// The first senders of flows that wait for room in the queue, by the index of that room.
    pub(super) wait_lists: [WaitList; ROOMS],
    pub(super) lifecycle: Lifecycle,
    pub(super) metrics: PeerMetrics,
    /// Requests that wait for a link.
    pub(super) callers: usize,
    /// The owner has asked for another link.
    pub(super) reconnect: bool,
    /// The peer is closed, but messages in flight still wait for their outcomes. The driver's session reads this after
    /// each `wake`. While it is set, the session goes on until they are settled or the link ends, with no time limit.
    /// A plain `close` clears it, and the session then reports them as maybe delivered.
    pub(super) lingers: bool,
    /// The last message number given out, by index of the lane.
    pub(super) numbers: [u64; LANES],
}

impl State {
    pub(super) fn wants_a_link(&self) -> bool {
        self.callers > 0 || !self.queue.is_empty()
    }

    /// Whether any message has no outcome yet, or waits to be queued.
    pub(super) fn has_messages(&self) -> bool {
        !self.flows.is_empty() || !self.wait_lists.iter().all(WaitList::is_empty)
    }

    /// Whether the message may use the room for keys with nothing outstanding.
    pub(super) fn is_of_idle_key(&self, message: &Message) -> bool {
        self.queue.suits_idle_keys_room(message) && !self.flows.has(Flow::of(message))
    }

    /// The number for a message that is sent for the first time.
    pub(super) const fn next_number(&mut self, lane: usize) -> u64 {
        let last = &mut self.numbers[lane];
        *last += 1;
        *last
    }
}

impl Shared {
    pub(super) fn now(&self) -> Instant {
        Instant::after_origin(self.origin.elapsed())
    }

    pub(super) fn at(&self, instant: Instant) -> tokio::time::Instant {
        // The limit keeps the sum from overflowing. A sleeper that is woken too early by it looks again.
        self.origin + instant.since_origin().min(self.origin.elapsed() + Duration::from_secs(86_400))
    }

    /// Changes the lifecycle, and publishes the resulting state and events.
    pub(super) fn update_lifecycle<T>(&self, change: impl FnOnce(&mut Lifecycle, Instant) -> T) -> T {
        crossing!();
        let now = self.now();
        let mut state = self.state.lock();
        let result = change(&mut state.lifecycle, now);
        let events = state.lifecycle.take_events();
        events.iter().for_each(|event| state.metrics.note_event(event));
        let status = state.lifecycle.state();
        // Published under the lock, so that changes are seen in order. Neither call blocks.
        self.status.change(|published| std::mem::replace(published, status) != status);
        for event in events {
            tracing::debug!(peer = %self.node, ?event, "peer");
            // There may be no subscribers.
            let _ = self.events.send(event);
        }
        drop(state);
        result
    }

    /// Gives messages their outcome: resolves their tickets, counts them, and wakes those who wait for their room. The
    /// caller has taken them out of the queue or off their lane.
    pub(super) fn resolve_all(&self, ended: impl IntoIterator<Item = QueuedMessage>, outcome: Outcome) {
        let now = self.now();
        let mut ended: Vec<QueuedMessage> = ended.into_iter().collect();
        if ended.is_empty() {
            return;
        }
        {
            // Only an outcome from the receiver shows that a flow moves. Senders judge from that whether they are in a
            // deadlock, and the watchdog whether there is a stall.
            let is_answer = matches!(
                outcome,
                Outcome::Delivered { .. }
                    | Outcome::NotSent(NotSent::Refused(_))
                    | Outcome::MaybeDelivered(Unknown::HandlerFailed)
            );
            let State { metrics, flows, queue, .. } = &mut *self.state.lock();
            ended.iter_mut().for_each(|queued| queue.note_outcome(queued));
            ended.iter().for_each(|queued| flows.remove(&queued.message, is_answer.then_some(now)));
            let took = |queued: &QueuedMessage| now.since(queued.queued_at);
            ended.iter().for_each(|queued| metrics.note_outcome(queued.outcome_to_report(outcome), took(queued)));
        }
        for queued in ended {
            if let Some(key) = queued.message.order_key {
                // The key has fewer bytes outstanding now, so its next sender may fit.
                self.flow_order.wake_first(&Flow::Key(key));
            }
            let outcome = queued.outcome_to_report(outcome);
            queued.outcome.resolve(outcome);
        }
        self.offer_room();
        let metrics = &self.state.lock().metrics;
        if metrics.queued == metrics.ended() {
            self.ended.notify_waiters();
        }
    }

    /// Sets the free room of each lane aside for its waiting senders, in their order, and wakes those that have got
    /// some. It must be called whenever messages have left the queue.
    pub(super) fn offer_room(&self) {
        let mut wakeups = Vec::new();
        let mut state = self.state.lock();
        let State { wait_lists, queue, .. } = &mut *state;
        for (lane, wait_list) in wait_lists.iter_mut().enumerate().filter(|(_, wait_list)| !wait_list.is_empty()) {
            let now = self.now();
            wait_list.revoke_unused(now);
            wakeups.extend(std::iter::from_fn(|| wait_list.grant(queue.room(lane), now)));
        }
        drop(state);
        // Dropping them wakes the senders, which need the lock.
        drop(wakeups);
    }

    /// Ends a request with a key whose caller has gone. One that was never sent counts as expired, as it would have at
    /// its deadline.
    pub(super) fn withdraw(&self, id: WithdrawalId) {
        let unsent = self.state.lock().queue.withdraw(id);
        self.resolve_all(unsent, Outcome::NotSent(NotSent::Expired));
        self.wake.notify_one();
    }

    pub(super) fn expire(&self) {
        crossing!();
        let now = self.now();
        let expired = self.state.lock().queue.expire(now);
        self.resolve_all(expired, Outcome::NotSent(NotSent::Expired));
    }

    /// Called by the owner, and when the last handle or the driver is dropped. Each call must empty the queue again,
    /// because a session that loses its link puts its messages back even if the peer is closed.
    pub(super) fn close(&self) {
        self.close_and_linger(false);
    }

    /// Closes the peer, and fails its queued messages. With `lingers`, those in flight may still get their outcomes.
    pub(super) fn close_and_linger(&self, lingers: bool) {
        {
            let mut state = self.state.lock();
            // A plain close ends the lingering, and a later graceful one does not start it again.
            state.lingers = lingers && (state.lingers || state.lifecycle.state() != PeerState::Closed);
        }
        self.update_lifecycle(|lifecycle, _| lifecycle.handle_close());
        crossing!();
        let queued = self.state.lock().queue.drain();
        self.resolve_all(queued, Outcome::NotSent(NotSent::Closed));
        // The inbox is closed when the last peer for its node has left it.
        if self.has_inbox.swap(false, Ordering::AcqRel) {
            self.router.leave_inbox(&self.node, &self.inbox);
        }
        self.wake.notify_one();
        self.flow_order.wake_all();
        // Dropping the wait lists wakes their senders, which then find the peer closed.
        let _wakeups = std::mem::take(&mut self.state.lock().wait_lists);
    }
}
