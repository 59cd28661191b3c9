//! The latest value of something, and a way to wait for the next one.
//!
//! Like tokio's `watch`, except that waiters are woken in the order in which they came. `watch` wakes them in a random
//! order from randomness that no caller can seed, so a simulated run with two waiters would not be reproducible.
//!
//! The pool publishes its revoked certificates with this, and a peer its state. There is one writer, and any number of
//! readers. A reader may miss values in between, but never the last one.

use std::sync::Arc;

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

#[derive(Debug)]
struct State<T> {
    value: T,
    /// Counts changes.
    version: u64,
    /// The writer is gone: the value will not change again.
    ended: bool,
}

#[derive(Debug)]
struct Inner<T> {
    /// Locked to read or replace the value, never across an await.
    state: Mutex<State<T>>,
    changed: Notify,
}

/// A value that changes. Dropping it ends every wait.
#[derive(Debug)]
pub(crate) struct Latest<T>(Arc<Inner<T>>);

impl<T> Latest<T> {
    pub(crate) fn new(value: T) -> Self {
        let state = Mutex::new(State { value, version: 0, ended: false });
        Self(Arc::new(Inner { state, changed: Notify::new() }))
    }

    /// Replaces the value.
    pub(crate) fn replace(&self, value: T) {
        self.change(|held| {
            *held = value;
            true
        });
    }

    /// Changes the value. Wakes the waiters if `change` returns true. An edit for which it returns false is kept, and
    /// `latest` returns it, but it does not count as unseen. `change` runs under the lock, so it must not use this
    /// value or its readers.
    pub(crate) fn change(&self, change: impl FnOnce(&mut T) -> bool) {
        let mut state = self.0.state.lock();
        if change(&mut state.value) {
            state.version += 1;
            drop(state);
            self.0.changed.notify_waiters();
        }
    }

    /// A reader that has seen the current value.
    pub(crate) fn reader(&self) -> Reader<T> {
        Reader { seen: self.0.state.lock().version, inner: Arc::clone(&self.0) }
    }
}

impl<T> Drop for Latest<T> {
    fn drop(&mut self) {
        self.0.state.lock().ended = true;
        self.0.changed.notify_waiters();
    }
}

/// Reads the latest value, and waits for newer ones.
#[derive(Debug)]
pub(crate) struct Reader<T> {
    inner: Arc<Inner<T>>,
    /// The version that this reader has read last.
    seen: u64,
}

impl<T: Clone> Reader<T> {
    /// The current value, which counts as seen from now on.
    pub(crate) fn latest(&mut self) -> T {
        let state = self.inner.state.lock();
        self.seen = state.version;
        state.value.clone()
    }

    /// Waits until there is an unseen value. Returns `false` if there will be none. Only `latest` marks a value as
    /// seen, so call it before waiting again.
    ///
    /// # Cancel safety
    /// Safe: an unseen value stays unseen.
    pub(crate) async fn changed(&self) -> bool {
        loop {
            let mut changed = std::pin::pin!(self.inner.changed.notified());
            // Registered before the check, so that a change in between is not missed.
            changed.as_mut().enable();
            {
                let state = self.inner.state.lock();
                if state.version != self.seen {
                    return true;
                }
                if state.ended {
                    return false;
                }
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_readers_are_woken_in_arrival_order() {
        let latest = Latest::new(0);
        let order: Arc<Mutex<Vec<usize>>> = Arc::default();
        let mut waiting = tokio::task::JoinSet::new();
        for n in 0..20 {
            let (mut reader, order) = (latest.reader(), Arc::clone(&order));
            waiting.spawn(async move {
                assert!(reader.changed().await);
                assert_eq!(reader.latest(), 7);
                order.lock().push(n);
            });
        }
        // One pass of the runtime, in which each task begins to wait.
        tokio::task::yield_now().await;
        latest.replace(7);
        while waiting.join_next().await.is_some() {}
        assert_eq!(*order.lock(), (0..20).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_change_before_the_wait_is_not_missed_and_the_end_is_reported() {
        let latest = Latest::new(1);
        let mut reader = latest.reader();
        latest.change(|_| false);
        latest.change(|value| std::mem::replace(value, 2) != 2);
        assert!(reader.changed().await);
        assert_eq!(reader.latest(), 2);
        drop(latest);
        assert!(!reader.changed().await);
    }
}
