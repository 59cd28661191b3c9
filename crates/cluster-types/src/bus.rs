//! The event bus: each subscriber gets a snapshot, then numbered deltas. Subscribers cannot slow the publisher down.
//!
//! The bus owns the state that the events are deltas of, so a snapshot always matches the number of the first delta
//! after it. Events are stored once, in a bounded ring, and a subscriber is a cursor into it. A subscriber that falls
//! behind the ring is told how many events it missed and gets a fresh snapshot. Publishing appends to the ring and
//! wakes waiting subscribers: it never waits and never fails.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::limits::EVENT_RING_LEN;
use crate::sync::Mutex;

/// What a subscriber receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery<S, E> {
    /// The state after all events up to and including number `seq` (0: before the first event).
    Snapshot {
        /// Number of the last event included in the state.
        seq: u64,
        /// The state.
        state: S,
    },
    /// One event.
    Event {
        /// Its number. Events are numbered from 1, without gaps.
        seq: u64,
        /// The event.
        event: Arc<E>,
    },
    /// The subscriber was too slow and missed events. A snapshot follows.
    Lagged {
        /// How many events it missed.
        missed: u64,
    },
}

#[derive(Debug)]
struct Inner<S, E> {
    state: S,
    ring: VecDeque<Arc<E>>,
    capacity: usize,
    /// Number of the newest event, 0 before the first.
    last_seq: u64,
    dropped: u64,
    closed: bool,
}

#[derive(Debug)]
struct Shared<S, E> {
    /// Locked only to push, read or clone, never across an await.
    inner: Mutex<Inner<S, E>>,
    changed: Notify,
}

/// The publisher's side, and the owner of the state. Cheap to clone; all clones share the same bus.
///
/// ```
/// use cluster_types::internal::EventBus;
/// use cluster_types::{Delivery, Subscription};
///
/// // Brings a reader's copy up to date, even after missed events.
/// fn catch_up(copy: &mut i64, changes: &mut Subscription<i64, i64>) {
///     while let Ok(delivery) = changes.try_recv() {
///         match delivery {
///             Delivery::Snapshot { state, .. } => *copy = state,
///             Delivery::Event { event, .. } => *copy += *event,
///             Delivery::Lagged { .. } => {} // a snapshot follows
///         }
///     }
/// }
///
/// let stock = EventBus::<i64, i64>::new(10, 2); // keeps the last two changes
/// let (mut copy, mut changes) = (0, stock.subscribe());
/// for sold in [1, 2, 3] {
///     stock.publish(|left| {
///         *left -= sold;
///         [-sold]
///     });
/// }
/// catch_up(&mut copy, &mut changes);
/// assert_eq!(copy, stock.read(|left| *left));
/// assert_eq!(stock.dropped(), 3, "the reader got a snapshot in their place");
/// ```
#[derive(Debug)]
pub struct EventBus<S, E>(Arc<Shared<S, E>>);

impl<S, E> Clone for EventBus<S, E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Clone, E> EventBus<S, E> {
    /// A bus that keeps the last `capacity` events (at least 1).
    #[must_use]
    pub fn new(state: S, capacity: usize) -> Self {
        let capacity = capacity.max(1);
        let ring = VecDeque::with_capacity(capacity.min(EVENT_RING_LEN));
        let inner = Inner { state, ring, capacity, last_seq: 0, dropped: 0, closed: false };
        Self(Arc::new(Shared { inner: Mutex::new(inner), changed: Notify::new() }))
    }

    /// Changes the state and publishes the events that `change` returns, if any. Never waits for subscribers.
    ///
    /// After [`close`](Self::close) the state still changes, but events are discarded.
    pub fn publish<I: IntoIterator<Item = E>>(&self, change: impl FnOnce(&mut S) -> I) {
        let mut inner = self.0.inner.lock();
        let events = change(&mut inner.state);
        let before = inner.last_seq;
        for event in events {
            if !inner.closed {
                inner.push(Arc::new(event));
            }
        }
        let published = inner.last_seq != before;
        drop(inner);
        if published {
            self.0.changed.notify_waiters();
        }
    }

    /// Reads the state. Keep `read` short, as it blocks publishers; clone what you need and return.
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.0.inner.lock().state)
    }

    /// Subscribes: the subscriber first gets a snapshot of the current state, then every later event.
    #[must_use]
    pub fn subscribe(&self) -> Subscription<S, E> {
        let inner = self.0.inner.lock();
        let next = Next::First { seq: inner.last_seq, state: inner.state.clone() };
        drop(inner);
        Subscription { shared: Arc::clone(&self.0), next }
    }

    /// The events in the ring for which `wanted` returns true, oldest first. Keep `wanted` short, as in
    /// [`read`](Self::read).
    pub fn recent(&self, wanted: impl Fn(&E) -> bool) -> Vec<Arc<E>> {
        self.0.inner.lock().ring.iter().filter(|event| wanted(event)).cloned().collect()
    }

    /// Ends the stream: subscribers receive what is left, then `None`.
    pub fn close(&self) {
        self.0.inner.lock().closed = true;
        self.0.changed.notify_waiters();
    }

    /// Total number of events that subscribers missed because they were too slow.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.0.inner.lock().dropped
    }
}

impl<S, E> Inner<S, E> {
    fn push(&mut self, event: Arc<E>) {
        if self.ring.len() == self.capacity {
            self.ring.pop_front();
        }
        self.ring.push_back(event);
        self.last_seq += 1;
    }

    /// Number of the oldest event still in the ring.
    fn first_seq(&self) -> u64 {
        self.last_seq + 1 - self.ring.len() as u64
    }
}

#[derive(Debug)]
enum Next<S> {
    /// The snapshot taken on subscribing.
    First { seq: u64, state: S },
    /// The subscriber lagged: it gets a snapshot of the state at the next read.
    Resync,
    /// The event with this number.
    Event(u64),
}

/// A subscriber's cursor. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription<S, E> {
    shared: Arc<Shared<S, E>>,
    next: Next<S>,
}

impl<S: Clone, E> Subscription<S, E> {
    /// Waits for the next delivery. Returns `None` once the bus is closed and everything has been read.
    ///
    /// # Cancel safety
    /// Safe: no delivery is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Delivery<S, E>> {
        let shared = Arc::clone(&self.shared);
        loop {
            let mut changed = std::pin::pin!(shared.changed.notified());
            // Register before checking, or an event published in between would not wake this task.
            changed.as_mut().enable();
            match self.try_recv() {
                Ok(delivery) => return Some(delivery),
                Err(Empty::Closed) => return None,
                Err(Empty::Pending) => changed.await,
            }
        }
    }

    /// The next delivery, if there is one now.
    ///
    /// # Errors
    /// [`Empty::Pending`] if there is nothing new, [`Empty::Closed`] if there never will be.
    pub fn try_recv(&mut self) -> Result<Delivery<S, E>, Empty> {
        let mut inner = self.shared.inner.lock();
        let seq = match std::mem::replace(&mut self.next, Next::Resync) {
            Next::Event(seq) => seq,
            Next::First { seq, state } => {
                self.next = Next::Event(seq + 1);
                return Ok(Delivery::Snapshot { seq, state });
            }
            Next::Resync => {
                self.next = Next::Event(inner.last_seq + 1);
                return Ok(Delivery::Snapshot { seq: inner.last_seq, state: inner.state.clone() });
            }
        };
        self.next = Next::Event(seq);
        if seq > inner.last_seq {
            return Err(if inner.closed { Empty::Closed } else { Empty::Pending });
        }
        if seq < inner.first_seq() {
            let missed = inner.last_seq + 1 - seq;
            inner.dropped += missed;
            self.next = Next::Resync;
            return Ok(Delivery::Lagged { missed });
        }
        let event = Arc::clone(&inner.ring[(seq - inner.first_seq()) as usize]);
        self.next = Next::Event(seq + 1);
        Ok(Delivery::Event { seq, event })
    }
}

/// Why there is nothing to receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Empty {
    /// Nothing new yet.
    #[error("no new events yet")]
    Pending,
    /// The bus is closed, and everything has been read.
    #[error("no more events will arrive")]
    Closed,
}

#[cfg(test)]
mod tests;
