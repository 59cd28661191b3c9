//! The signal that tells a process to stop. As with SIGTERM, a process gets it only if it has installed a handler.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

/// A request to stop, which [`SimNode::stopping`](crate::SimNode::stopping) returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopSignal {
    /// The time of an [`Act::GoAway`](crate::Act::GoAway), for [`shutdown_to_restart`]. It is `None` for an
    /// [`Act::Leave`](crate::Act::Leave).
    ///
    /// [`shutdown_to_restart`]: cluster_manager::Cluster::shutdown_to_restart
    pub back_within: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    NoHandler,
    Awaited,
    Sent(StopSignal),
}

/// The signal of one process. Clones are the same signal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Signal {
    state: Arc<Mutex<State>>,
    /// Unlike a `watch`, it wakes several tasks in an order that repeats.
    sent: Arc<Notify>,
}

impl Signal {
    /// Installs the handler at once, and for good.
    pub(crate) fn listen(&self) -> impl Future<Output = StopSignal> + Send + use<> {
        let mut state = self.state.lock();
        if *state == State::NoHandler {
            *state = State::Awaited;
        }
        let this = self.clone();
        async move {
            loop {
                let sent = this.sent.notified();
                if let Some(signal) = this.received() {
                    return signal;
                }
                sent.await;
            }
        }
    }

    pub(crate) fn is_awaited(&self) -> bool {
        *self.state.lock() == State::Awaited
    }

    pub(crate) fn send(&self, signal: StopSignal) {
        *self.state.lock() = State::Sent(signal);
        self.sent.notify_waiters();
    }

    pub(crate) fn received(&self) -> Option<StopSignal> {
        match *self.state.lock() {
            State::Sent(signal) => Some(signal),
            State::NoHandler | State::Awaited => None,
        }
    }
}
