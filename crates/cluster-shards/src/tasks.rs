//! The tasks that a shard spawns. The future that holds the lease polls them, so none runs after the term.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll, Waker};

use cluster_manager::types::internal::sync::Mutex;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};

type Task = BoxFuture<'static, ()>;

/// Where tasks wait for their first poll.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<Inbox>);

#[derive(Default)]
struct Inbox {
    spawned: Vec<Task>,
    runner: Option<Waker>,
    failure: Option<String>,
    is_closed: bool,
}

/// Dropping it ends all tasks, and lets no other begin.
pub(crate) struct Runner<'a> {
    tasks: &'a Tasks,
    running: FuturesUnordered<Task>,
}

impl Tasks {
    pub(crate) fn spawn(&self, task: Task) {
        self.update(|inbox| inbox.spawned.push(task));
    }

    pub(crate) fn fail(&self, problem: String) {
        self.update(|inbox| inbox.failure = Some(problem));
    }

    fn update(&self, change: impl FnOnce(&mut Inbox)) {
        let mut inbox = self.0.lock();
        if inbox.is_closed {
            return;
        }
        change(&mut inbox);
        let runner = inbox.runner.take();
        drop(inbox);
        if let Some(runner) = runner {
            runner.wake();
        }
    }

    pub(crate) fn runner(&self) -> Runner<'_> {
        Runner { tasks: self, running: FuturesUnordered::new() }
    }
}

impl Runner<'_> {
    /// Runs the tasks beside `work`, and fails if one of them panics or a reload is asked for.
    pub(crate) async fn beside<T>(&mut self, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let inbox = self.tasks;
        let tasks = AssertUnwindSafe(std::future::poll_fn(|cx| self.poll(cx))).catch_unwind();
        tokio::select! {
            biased;
            outcome = work => inbox.0.lock().failure.take().map_or(outcome, Err),
            failure = tasks => Err(failure.unwrap_or_else(|_panic| "one of its tasks panicked".into())),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        let mut inbox = self.tasks.0.lock();
        if let Some(failure) = inbox.failure.take() {
            return Poll::Ready(failure);
        }
        inbox.runner = Some(cx.waker().clone());
        self.running.extend(inbox.spawned.drain(..));
        drop(inbox);
        while self.running.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
        Poll::Pending
    }
}

impl Drop for Runner<'_> {
    fn drop(&mut self) {
        // Dropped outside the lock, since a task's destructor may spawn.
        let _unstarted = std::mem::replace(&mut *self.tasks.0.lock(), Inbox { is_closed: true, ..Inbox::default() });
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tasks").finish_non_exhaustive()
    }
}
