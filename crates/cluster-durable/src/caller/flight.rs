//! A future that several tasks await, as in the single-flight pattern.
//!
//! The future wakes all its waiters, and each polls it in turn. So it needs no task of its own, and is dropped with its
//! last waiter. A waiter that gives up, or is never polled again, holds up no other.
//!
//! Unlike `futures::future::Shared`, this does not wake the waiter that completes it. `FuturesUnordered` takes such a
//! wake-up for a request to yield, so its callers would go on two at a time, and share fewer commits.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use cluster_manager::types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use crate::sync::requeue;

pub(super) struct Flight<T> {
    future: Mutex<BoxFuture<'static, T>>,
    /// This is outside the lock, because `has_ended` is called under a lock that the future takes.
    output: OnceLock<T>,
    waiters: Arc<Waiters>,
}

#[derive(Default)]
struct Waiters(Notify);

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        self.0.notify_waiters();
    }
}

impl<T: Clone> Flight<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { future: Mutex::new(Box::pin(future)), output: OnceLock::new(), waiters: Arc::default() }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.output.get().is_some()
    }

    pub(super) async fn wait(&self) -> T {
        loop {
            let mut woken = pin!(self.waiters.0.notified());
            if let Some(output) = self.advance() {
                return output.clone();
            }
            // A future that wakes itself wants other tasks to run first.
            let was_woken_meanwhile = woken.as_mut().enable();
            if was_woken_meanwhile { requeue().await } else { woken.await }
        }
    }

    /// Polls the future once, unless it has ended.
    fn advance(&self) -> Option<&T> {
        let waker = Waker::from(Arc::clone(&self.waiters));
        let mut future = self.future.lock();
        if !self.has_ended()
            && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker))
        {
            self.output.get_or_init(|| output);
            waker.wake();
        }
        self.output.get()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a waiter with a new waker, and returns a count of that one's wake-ups.
    fn poll<F: Future + Unpin>(waiter: &mut F) -> (Poll<F::Output>, Arc<Task>) {
        let task = Arc::<Task>::default();
        (std::pin::Pin::new(waiter).poll(&mut Context::from_waker(&Arc::clone(&task).into())), task)
    }

    #[test]
    fn a_waiter_is_woken_after_another_has_given_up_and_not_again_when_it_completes_the_flight() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let flight = Flight::new(receiver);
        let mut waiter = pin!(flight.wait());
        let (_, waiting) = poll(&mut waiter);
        assert!(poll(&mut pin!(flight.wait())).0.is_pending());
        sender.send(7).unwrap();
        assert!(waiting.0.load(Ordering::Relaxed) > 0);
        let (output, completing) = poll(&mut waiter);
        assert_eq!((output, completing.0.load(Ordering::Relaxed)), (Poll::Ready(Ok(7)), 0));
        assert_eq!(poll(&mut pin!(flight.wait())).0, Poll::Ready(Ok(7)));
    }

    #[test]
    fn a_future_that_yields_makes_its_waiter_yield() {
        let flight = Flight::new(requeue());
        let mut waiter = pin!(flight.wait());
        let (output, task) = poll(&mut waiter);
        assert_eq!((output, task.0.load(Ordering::Relaxed)), (Poll::Pending, 1));
        assert!(poll(&mut waiter).0.is_ready());
    }
}
