//! A future that several tasks await, as in the single-flight pattern.
//!
//! Whichever waiter is woken first polls it, so it needs no task of its own, and is dropped with its last waiter. A
//! waiter that is never polled again holds up no other.

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::Notify;

pub(super) struct Flight<T> {
    future: Shared<BoxFuture<'static, T>>,
    has_lost_waiter: Notify,
}

/// A wake-up that comes while one waiter polls a `Shared` future is left to that waiter. If that one then gives up,
/// this guard makes another poll in its place.
struct Waiter<'a>(&'a Notify);

impl<T: Clone> Flight<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { future: future.boxed().shared(), has_lost_waiter: Notify::new() }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.future.peek().is_some()
    }

    pub(super) async fn wait(&self) -> T {
        let _waiter = Waiter(&self.has_lost_waiter);
        let mut future = self.future.clone();
        loop {
            tokio::select! {
                biased;
                output = &mut future => return output,
                () = self.has_lost_waiter.notified() => {}
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}
