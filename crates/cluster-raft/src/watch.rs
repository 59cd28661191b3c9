//! A watch channel that wakes its receivers in the order in which they began to wait. Tokio's draws the order at random,
//! and openraft has a receiver for each follower: a simulated run would not repeat.

use std::sync::Arc;

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::{Notify, watch};

/// The watch channels of [`Runtime`](crate::Runtime).
#[derive(Debug)]
pub struct InOrder;

/// The sending end.
#[derive(Debug)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so that the receivers it wakes find the channel closed.
    bell: Bell,
}

#[derive(Debug, Clone)]
struct Bell(Arc<Notify>);

impl Drop for Bell {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// The receiving end.
#[derive(Debug)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    bell: Arc<Notify>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), bell: self.bell.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), bell: Arc::clone(&self.bell) }
    }
}

impl Watch for InOrder {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(first: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender { value: watch::Sender::new(first), bell: Bell(Arc::default()) };
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<InOrder, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).map_err(|unsent| SendError(unsent.0))?;
        self.bell.0.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let modified = self.value.send_if_modified(modify);
        if modified {
            self.bell.0.notify_waiters();
        }
        modified
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), bell: Arc::clone(&self.bell.0) }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<InOrder, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let rung = self.bell.notified();
            if !matches!(self.value.has_changed(), Ok(false)) {
                // It has a new value or is closed, so this does not wait.
                return self.value.changed().await.map_err(|_closed| RecvError(()));
            }
            rung.await;
        }
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.value.borrow_and_update()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_order_for_a_value_and_for_the_end() {
        let (sender, receiver) = InOrder::channel(0);
        let wait = |number| {
            let mut receiver = receiver.clone();
            receiver.borrow_and_update();
            async move { (number, receiver.changed().await.is_ok()) }
        };
        let mut waiting: FuturesUnordered<_> = (0..20).map(wait).collect();
        assert!(waiting.next().now_or_never().is_none());
        sender.send(1).expect("some listen");
        assert_eq!(waiting.collect::<Vec<_>>().await, (0..20).map(|number| (number, true)).collect::<Vec<_>>());
        let mut waiting: FuturesUnordered<_> = (0..20).map(wait).collect();
        assert!(waiting.next().now_or_never().is_none());
        drop(sender);
        assert_eq!(waiting.collect::<Vec<_>>().await, (0..20).map(|number| (number, false)).collect::<Vec<_>>());
    }
}
