//! The scheduler behind its lock, with the signals that wake the loop that reads messages and the loop that runs them.
//!
//! This is a monitor. A change that may allow a read or a run must send the signal, as `update` does. Each signal has
//! one waiter, and `Notify` keeps a permit for it, so no wake-up is lost between unlocking and waiting.
//!
//! A *read* fetches due messages from the store, and a *poll* asks only for each shard's first. A *run* is one attempt
//! at a message, and takes one of a limited number of *slots*. Its `Ticket` goes to `handle_staged` and then to
//! `handle_settled`.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Run, Scheduler, Term, Ticket};

/// How late the messages are that the polls have found.
#[derive(Clone, Copy, Default)]
pub(crate) struct PolledLag {
    /// The age of the oldest message.
    pub(crate) total: Duration,
    /// The highest age without the time for which the message's handler has been running.
    pub(crate) queued: Duration,
}

pub(crate) struct SchedulerHandle {
    scheduler: Mutex<Scheduler>,
    polled_lag: Mutex<PolledLag>,
    queue_lag: Mutex<Duration>,
    may_read: Notify,
    may_run: Notify,
    /// The new terms whose survey has not begun, by their shards.
    unsurveyed: Mutex<BTreeMap<u32, Term>>,
    may_survey: Notify,
}

/// Repeats an attempt after each signal until it succeeds. A failed attempt may name a time to try again without one.
async fn wait_for<T>(signal: &Notify, attempt: impl Fn() -> Result<T, Option<Instant>>) -> T {
    loop {
        match attempt() {
            Ok(work) => return work,
            Err(Some(next_at)) => drop(timeout_at(next_at, signal.notified()).await),
            Err(None) => signal.notified().await,
        }
    }
}

impl SchedulerHandle {
    pub(crate) fn new(scheduler: Scheduler) -> Self {
        let scheduler = Mutex::new(scheduler);
        Self {
            scheduler,
            polled_lag: Mutex::default(),
            queue_lag: Mutex::default(),
            may_read: Notify::new(),
            may_run: Notify::new(),
            unsurveyed: Mutex::default(),
            may_survey: Notify::new(),
        }
    }

    /// Wakes neither loop, so a change that may allow a read or a run must use [`update`](Self::update).
    pub(crate) fn lock(&self) -> MutexGuard<'_, Scheduler> {
        self.scheduler.lock()
    }

    pub(crate) fn polled_lag(&self) -> PolledLag {
        *self.polled_lag.lock()
    }

    /// How late the oldest message is. No poll finds a message while it waits after a failure, so failures count too.
    pub(crate) fn lag(&self) -> Duration {
        let now = Instant::now();
        self.polled_lag().total.max(self.lock().failures(now).lag(now))
    }

    /// As [`lag`](Self::lag) at the last poll, but a message gets no later while its handler runs within its timeout.
    pub(crate) fn queue_lag(&self) -> Duration {
        *self.queue_lag.lock()
    }

    pub(crate) fn set_polled_lag(&self, polled: PolledLag) {
        let now = Instant::now();
        let run_times = self.lock().run_times(now);
        let failing = self.lock().failures(now).lag_without(now, |id| run_times.get(id).copied().unwrap_or_default());
        *self.polled_lag.lock() = polled;
        *self.queue_lag.lock() = polled.queued.max(failing);
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Scheduler) -> T) -> T {
        let result = change(&mut self.scheduler.lock());
        self.may_read.notify_one();
        self.may_run.notify_one();
        result
    }

    /// Waits until `Scheduler::next_read` is likely to have a read.
    pub(crate) async fn until_read_is_wanted(&self) {
        let attempt = || {
            let now = Instant::now();
            match self.lock().next_read_at(now) {
                Some(at) if at <= now => Ok(()),
                later => Err(later),
            }
        };
        wait_for(&self.may_read, attempt).await;
    }

    pub(crate) async fn next_run(&self) -> Run {
        // Thousands of messages may be ready at once, and other tasks must run in between.
        tokio::task::coop::consume_budget().await;
        let attempt = || {
            let mut scheduler = self.lock();
            scheduler.next_run(Instant::now()).ok_or_else(|| scheduler.next_run_at())
        };
        wait_for(&self.may_run, attempt).await
    }

    pub(crate) fn request_survey(&self, term: Term) {
        self.unsurveyed.lock().insert(term.shard, term);
        self.may_survey.notify_one();
    }

    /// Takes the terms whose survey has not begun. If it `waits`, there is at least one.
    pub(crate) async fn next_survey(&self, waits: bool) -> Vec<Term> {
        let attempt = || {
            let terms = std::mem::take(&mut *self.unsurveyed.lock());
            if waits && terms.is_empty() { Err(None) } else { Ok(terms.into_values().collect()) }
        };
        wait_for(&self.may_survey, attempt).await
    }

    /// A message's run has ended, so its slot and its key are free for another.
    pub(crate) fn handle_staged(&self, ticket: &Ticket) {
        self.scheduler.lock().handle_staged(ticket, Instant::now());
        self.may_run.notify_one();
    }

    /// The store has a message's outcome, or the shard is lost. That frees memory for another read.
    pub(crate) fn handle_settled(&self, ticket: Ticket) {
        self.scheduler.lock().handle_settled(ticket);
        self.may_read.notify_one();
    }
}
