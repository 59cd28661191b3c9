//! Where a handler runs: in the task of its lane, or in a task of its own.
//!
//! A task costs more than a handler that answers from memory. But the handlers within a lane's task share one thread.
//! So a channel begins with tasks, and does without them only while its handlers yield promptly.

use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::unconstrained;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// A poll that takes this long is worth another thread.
const SLOW_POLL: Duration = Duration::from_micros(100);

/// About what a task costs. A slow poll pays for as many as take the same time.
const TASK_COST: Duration = Duration::from_micros(4);

/// How many handlers of a new channel get tasks.
const TASKS_AT_FIRST: u32 = 256;

/// The reason given if a handler's task ends without a result.
pub(crate) const RUNTIME_ENDED: &str = "the runtime of the handler has ended";

/// How many of a channel's next handlers get tasks.
#[derive(Debug)]
pub(super) struct Placement(AtomicU32);

impl Placement {
    pub(super) const fn new() -> Self {
        Self(AtomicU32::new(TASKS_AT_FIRST))
    }

    pub(super) fn note_poll(&self, took: Duration) {
        if took >= SLOW_POLL {
            self.0.fetch_max(took.div_duration_f32(TASK_COST) as u32, Ordering::Relaxed);
        }
    }

    /// Decides for the next handler.
    pub(super) fn takes_task(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() && has_threads()
    }
}

/// Whether another task could run at the same time as this one.
pub(crate) fn has_threads() -> bool {
    Handle::current().metrics().num_workers() > 1
}

/// Runs a future in a task, which is aborted if the result is dropped. Returns `None` if the runtime ends first.
///
/// `start` is held until the future first waits, or else until the caller has its result.
pub(crate) async fn in_task<T: Send + 'static>(
    mut start: Option<OwnedSemaphorePermit>,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let task = async move {
        let mut work = pin!(work);
        let mut is_new = true;
        std::future::poll_fn(|cx| {
            if std::mem::take(&mut is_new) {
                // For a single new task, tokio wakes no other worker, so none might read the sockets while it blocks.
                // For one that wakes itself, it does.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let start = start.take();
            work.as_mut().poll(cx).map(|result| (result, start))
        })
        .await
    };
    let task = AbortOnDropHandle::new(Handle::current().spawn(task.in_current_span()));
    unconstrained(task).await.ok().map(|(result, _start)| result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_channel_gets_tasks_at_first_and_after_a_slow_poll() {
        let placement = Placement::new();
        let tasks = || (0..10_000).take_while(|_| placement.takes_task()).count();
        assert_eq!(tasks(), 256);
        placement.note_poll(Duration::from_micros(99));
        assert_eq!(tasks(), 0);
        placement.note_poll(Duration::from_millis(2));
        assert_eq!(tasks(), 500);
    }
}
