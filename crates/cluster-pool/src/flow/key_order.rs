//! A FIFO queue for each key, like a ticket lock: work takes its position at once, and then waits for the work before
//! it with the same key.
//!
//! Taking the position does not wait, so the order is that of the calls, however the futures are polled later.
//!
//! A user calls [`KeyOrder::enter`], awaits [`Position::first`], does its work, and drops the position, which wakes the
//! next. A position that is kept holds up all later ones of its key.
//!
//! A position stores one waker, so only one task may wait on it. Wakers are called after the lock is released.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, Waker};

use cluster_types::internal::sync::Mutex;

/// The bytes of one key that may be without an outcome at their sender. `peer/queue/flows.rs` and `peer/to_self.rs`
/// enforce this, not this file. `UNREPORTED_MAX` in `router/keyed_lane.rs` must follow a change: it is twice the items
/// that `PeerConfig::window` lets be in flight.
pub(crate) const KEY_BYTES_MAX: usize = 4 << 20;

/// The same for all keys together, in flight to another node or waiting for this one's handlers.
pub(crate) const KEYS_BYTES_MAX: usize = 8 * KEY_BYTES_MAX;

/// One part in so many of each limit that all keys share is kept for keys with nothing outstanding.
pub(crate) const IDLE_KEYS_SHARE: usize = 8;

/// That part of [`KEYS_BYTES_MAX`], and the rest.
pub(crate) const IDLE_KEYS_BYTES_MAX: usize = KEYS_BYTES_MAX / IDLE_KEYS_SHARE;
pub(crate) const BACKLOG_BYTES_MAX: usize = KEYS_BYTES_MAX - IDLE_KEYS_BYTES_MAX;

/// The queues. A key without work takes no memory.
#[derive(Debug, Clone)]
pub(crate) struct KeyOrder<K>(Arc<Mutex<Queues<K>>>);

#[derive(Debug)]
struct Queues<K> {
    /// All queues in one map. It is sorted by key and then by number, so each queue is a range.
    positions: BTreeMap<(K, u64), Option<Waker>>,
    /// The last number given out.
    numbers: u64,
}

impl<K: Ord + Clone> Queues<K> {
    /// The waker of the first position in the key's queue, or `None` if the queue is empty.
    fn first_of(&mut self, key: &K) -> Option<&mut Option<Waker>> {
        let ((found, _), waker) = self.positions.range_mut((key.clone(), 0)..).next()?;
        (found == key).then_some(waker)
    }
}

impl<K> Default for KeyOrder<K> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Queues { positions: BTreeMap::new(), numbers: 0 })))
    }
}

impl<K: Ord + Clone> KeyOrder<K> {
    /// Joins the end of the key's queue.
    pub(crate) fn enter(&self, key: K) -> Position<K> {
        let mut queues = self.0.lock();
        queues.numbers += 1;
        let id = (key, queues.numbers);
        queues.positions.insert(id.clone(), None);
        Position { order: self.clone(), id }
    }

    /// Makes the first in the key's queue check what it [waits for](Position::until).
    pub(crate) fn wake_first(&self, key: &K) {
        let waker = self.0.lock().first_of(key).and_then(Option::take);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Makes every waiter check again, as when the queue's owner closes.
    pub(crate) fn wake_all(&self) {
        let wakers: Vec<Waker> = self.0.lock().positions.values_mut().filter_map(Option::take).collect();
        wakers.into_iter().for_each(Waker::wake);
    }

    /// The number of positions in all queues.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().positions.len()
    }
}

/// A position in a queue, which is left by dropping this.
#[derive(Debug)]
pub(crate) struct Position<K: Ord + Clone> {
    order: KeyOrder<K>,
    id: (K, u64),
}

impl<K: Ord + Clone> Position<K> {
    /// Later positions have higher numbers, from 1.
    pub(crate) const fn number(&self) -> u64 {
        self.id.1
    }

    /// Waits until all before it have left.
    pub(crate) async fn first(&self) {
        std::future::poll_fn(|cx| {
            let positions = &mut self.order.0.lock().positions;
            if positions.range(..&self.id).next_back().is_none_or(|((key, _), _)| *key != self.id.0) {
                return Poll::Ready(());
            }
            positions.insert(self.id.clone(), Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Waits until it is the first, and then for a condition. Whoever changes that calls [`KeyOrder::wake_first`].
    /// `is_met` is called without this lock, so it may take others.
    pub(crate) async fn until(&self, is_met: impl Fn() -> bool) {
        self.first().await;
        std::future::poll_fn(|cx| {
            // Before the check, so that no change is missed.
            self.order.0.lock().positions.insert(self.id.clone(), Some(cx.waker().clone()));
            if is_met() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.order.0.lock().positions.insert(self.id.clone(), None);
    }
}

impl<K: Ord + Clone> Drop for Position<K> {
    fn drop(&mut self) {
        let mut queues = self.order.0.lock();
        queues.positions.remove(&self.id);
        // Wakes the next also if this one was not the first. That one then finds that it must go on waiting.
        let next = queues.positions.range_mut(&self.id..).next().filter(|((key, _), _)| *key == self.id.0);
        let waker = next.and_then(|(_, waker)| waker.take());
        drop(queues);
        waker.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_that_leaves_from_the_middle_lets_nobody_overtake() {
        let order = KeyOrder::default();
        let [first, middle, other, last] = ['a', 'a', 'b', 'a'].map(|key| order.enter(key));
        let is_first = |position: &Position<char>| position.first().now_or_never().is_some();
        assert_eq!([&first, &middle, &other, &last].map(is_first), [true, false, true, false]);
        drop(middle);
        assert!(!is_first(&last));
        drop(first);
        assert!(is_first(&last));
    }
}
