//! Where a handler runs: in the task of its lane, or in a task of its own.
//!
//! A task costs more than a handler that answers from memory. But the handlers within a lane's task share one thread.
//! So a channel begins with tasks, and does without them only while its handlers yield promptly. Even then only the
//! first poll is made in the lane's task: a handler that waits there may hold what the lane's next handler blocks for.
//!
//! Each channel has a count of handlers that still get tasks. A handler uses up one, and a slow poll raises the count
//! again. A runtime with one thread, such as the simulator's, never uses tasks. `threads` deals with polls that block
//! for milliseconds. While it expects one, every handler gets a task.
//!
//! The router keeps a [`Placement`] for a channel's handler. It asks [`Placement::takes_task`] once for each call, and
//! uses [`in_task`] if so, and else [`begin_here`]. Wherever the handler runs, the router reports each poll to
//! [`Placement::note_poll`], and the end to [`Placement::note_return`].

use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::coop::{Unconstrained, unconstrained};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::threads::{LONG_POLL, Threads};

/// A poll that takes this long is worth another thread.
const SLOW_POLL: Duration = Duration::from_micros(100);

/// About what a task costs. After a slow poll, as many handlers get tasks as cost the time of that poll together.
const TASK_COST: Duration = Duration::from_micros(4);

/// How many handlers of a new channel get tasks.
const TASKS_AT_FIRST: u32 = 256;

/// The reason given if a handler's task ends without a result.
pub(crate) const RUNTIME_ENDED: &str = "the runtime of the handler has ended";

/// Where the handlers of one channel run.
#[derive(Debug)]
pub(crate) struct Placement {
    /// How many of the next ones get tasks.
    tasks: AtomicU32,
    threads: Arc<Threads>,
}

impl Placement {
    pub(crate) fn new() -> Self {
        Self { tasks: AtomicU32::new(TASKS_AT_FIRST), threads: Arc::default() }
    }

    pub(crate) fn threads(&self) -> Arc<Threads> {
        Arc::clone(&self.threads)
    }

    pub(crate) fn note_poll(&self, took: Duration) {
        if took >= LONG_POLL {
            self.threads.note_long_poll();
        }
        if took >= SLOW_POLL {
            self.tasks.fetch_max(took.div_duration_f32(TASK_COST) as u32, Ordering::Relaxed);
        }
    }

    pub(crate) fn note_return(&self, longest_poll: Duration) {
        if longest_poll < LONG_POLL {
            self.threads.note_quick_handler();
        }
    }

    /// Decides whether the next handler gets a task. Each call uses up one of the count.
    pub(crate) fn takes_task(&self) -> bool {
        let has_task = self.tasks.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
        // A burst can use up the tasks before its first handler has shown how long it takes.
        (has_task || self.threads.expects_long_poll()) && has_threads()
    }
}

/// Whether another task could run at the same time as this one. That includes a multi-threaded runtime with one worker,
/// where it can while a handler is in `block_in_place`.
pub(crate) fn has_threads() -> bool {
    Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread
}

/// A handler that has been started. Dropping this ends it. The result is `None` if its runtime ends first.
pub(crate) enum Running<T> {
    /// On a runtime with one thread, it runs where it is polled.
    Here(BoxFuture<'static, T>),
    /// Exempt from tokio's cooperative budget, so that the caller gets a result that is ready without yielding first.
    InTask(Unconstrained<AbortOnDropHandle<(T, Option<OwnedSemaphorePermit>)>>),
}

impl<T: Send + 'static> Running<T> {
    fn spawn(task: impl Future<Output = (T, Option<OwnedSemaphorePermit>)> + Send + 'static) -> Self {
        Self::InTask(unconstrained(AbortOnDropHandle::new(Handle::current().spawn(task.in_current_span()))))
    }
}

impl<T> Future for Running<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut *self {
            Self::Here(work) => work.poll_unpin(cx).map(Some),
            Self::InTask(task) => task.poll_unpin(cx).map(|ended| ended.ok().map(|(result, _start)| result)),
        }
    }
}

/// Runs a future in a task.
///
/// `start` is a permit of `flow::start_limit`, which bounds the tasks that have not begun. It is held until the future
/// first waits, or else until the caller has its result. With `threads`, polls that may be long are kept from taking
/// the last worker.
pub(crate) fn in_task<T: Send + 'static>(
    start: Option<OwnedSemaphorePermit>,
    threads: Option<Arc<Threads>>,
    work: impl Future<Output = T> + Send + 'static,
) -> Running<T> {
    // The handler is polled by hand, because each poll may have to leave tokio's workers.
    Running::spawn(async move {
        let mut work = pin!(work);
        if let Poll::Ready(result) = begin(work.as_mut(), threads.as_deref()).await {
            // The permit goes with the result. No request's handler starts while its channel has too many unsent
            // replies on the link, so the lane must get to count this reply before the next handler has the permit.
            return (result, start);
        }
        drop(start);
        until_woken().await;
        (finish(work, threads.as_deref()).await, None)
    })
}

/// Polls a future once in the current task, without waiting. If it is not ready then, it goes on in a task.
pub(crate) async fn begin_here<T: Send + 'static>(
    placement: &Placement,
    mut work: BoxFuture<'static, T>,
) -> ControlFlow<T, Running<T>> {
    if let Poll::Ready(result) = with_context(|cx| work.poll_unpin(cx)).await {
        return ControlFlow::Break(result);
    }
    if !has_threads() {
        return ControlFlow::Continue(Running::Here(work));
    }
    let threads = placement.threads();
    ControlFlow::Continue(Running::spawn(async move { (finish(pin!(work), Some(&threads)).await, None) }))
}

/// Makes all polls after the first.
async fn finish<F: Future>(mut work: Pin<&mut F>, threads: Option<&Threads>) -> F::Output {
    loop {
        if let Poll::Ready(result) = resume(work.as_mut(), threads).await {
            return result;
        }
        until_woken().await;
    }
}

/// Makes a handler's first poll. `must_leave_worker` is true if a long poll is expected and there are several workers.
async fn begin<F: Future>(work: Pin<&mut F>, threads: Option<&Threads>) -> Poll<F::Output> {
    wake_another_worker().await;
    let Some(threads) = threads.filter(|threads| threads.must_leave_worker()) else {
        return with_context(|cx| work.poll(cx)).await;
    };
    let _permit = threads.permit().await;
    with_context(|cx| threads.run(|| work.poll(cx))).await
}

/// Makes a later poll. It must not wait for a permit, because a handler that has begun may hold what the holders of the
/// permits are blocked on.
async fn resume<F: Future>(work: Pin<&mut F>, threads: Option<&Threads>) -> Poll<F::Output> {
    let Some(threads) = threads.filter(|threads| threads.must_leave_worker()) else {
        return with_context(|cx| work.poll(cx)).await;
    };
    wake_another_worker().await;
    with_context(|cx| threads.run(|| work.poll(cx))).await
}

/// Makes tokio wake another worker, which reads the sockets if this task then blocks. tokio wakes none for a single
/// task that is ready, but does for a task that has woken itself.
async fn wake_another_worker() {
    with_context(|cx| cx.waker().wake_by_ref()).await;
    until_woken().await;
}

async fn with_context<T>(act: impl FnOnce(&mut Context<'_>) -> T) -> T {
    let mut act = Some(act);
    std::future::poll_fn(|cx| Poll::Ready(act.take().expect("it is ready at once")(cx))).await
}

/// Returns `Pending` once, without storing a waker. The caller must have arranged to be woken, as a poll of the handler
/// that returned `Pending` has.
async fn until_woken() {
    let mut is_woken = false;
    std::future::poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
        .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_channel_gets_tasks_at_first_and_after_a_slow_poll() {
        let placement = Placement::new();
        let tasks = || (0..10_000).take_while(|_| placement.takes_task()).count();
        let return_promptly = || (0..64).for_each(|_| placement.note_return(Duration::from_micros(1)));
        return_promptly();
        assert_eq!(tasks(), 256);
        placement.note_poll(Duration::from_micros(99));
        assert_eq!(tasks(), 0);
        placement.note_poll(Duration::from_millis(2));
        return_promptly();
        assert_eq!(tasks(), 500);
        placement.note_poll(Duration::from_millis(2));
        (0..64).for_each(|_| placement.note_poll(Duration::from_micros(1)));
        (0..64).for_each(|_| placement.note_return(Duration::from_millis(2)));
        assert_eq!(tasks(), 10_000, "until whole handlers are quick again");
    }
}
