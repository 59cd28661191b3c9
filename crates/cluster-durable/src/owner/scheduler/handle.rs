//! The scheduler behind its lock, and the signals for the two loops that follow it.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Read, Run, Scheduler, Ticket, Time};
use crate::sync::lock;

pub(crate) struct SchedulerHandle {
    scheduler: Mutex<Scheduler>,
    /// That of the oldest message that the polls have found.
    polled_lag: Mutex<Duration>,
    may_read: Notify,
    may_run: Notify,
}

async fn wait(signal: &Notify, until: Option<Instant>) {
    match until {
        Some(until) => drop(timeout_at(until, signal.notified()).await),
        None => signal.notified().await,
    }
}

impl SchedulerHandle {
    pub(crate) fn new(scheduler: Scheduler) -> Self {
        let scheduler = Mutex::new(scheduler);
        Self { scheduler, polled_lag: Mutex::default(), may_read: Notify::new(), may_run: Notify::new() }
    }

    /// For what lets no message be read or run.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Scheduler> {
        lock(&self.scheduler)
    }

    pub(crate) fn polled_lag(&self) -> Duration {
        *lock(&self.polled_lag)
    }

    /// No poll finds a message while it waits after a failure, so the metric adds those.
    pub(crate) fn lag(&self) -> Duration {
        let now = Instant::now();
        self.polled_lag().max(self.lock().failures(now).lag(now))
    }

    pub(crate) fn set_polled_lag(&self, polled: Duration) {
        *lock(&self.polled_lag) = polled;
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Scheduler) -> T) -> T {
        let result = change(&mut lock(&self.scheduler));
        self.may_read.notify_one();
        self.may_run.notify_one();
        result
    }

    pub(crate) async fn next_read(&self, rows: usize, time: impl Fn() -> Time) -> Read {
        loop {
            let time = time();
            let next_at = {
                let mut scheduler = lock(&self.scheduler);
                if let Some(read) = scheduler.next_read(rows, time) {
                    return read;
                }
                scheduler.next_read_at(time.instant)
            };
            wait(&self.may_read, next_at).await;
        }
    }

    pub(crate) async fn next_run(&self) -> Run {
        // Thousands may be ready at once.
        tokio::task::coop::consume_budget().await;
        loop {
            let next_at = {
                let mut scheduler = lock(&self.scheduler);
                if let Some(run) = scheduler.next_run(Instant::now()) {
                    return run;
                }
                scheduler.next_run_at()
            };
            wait(&self.may_run, next_at).await;
        }
    }

    pub(crate) fn handle_staged(&self, ticket: &Ticket) {
        lock(&self.scheduler).handle_staged(ticket, Instant::now());
        self.may_run.notify_one();
    }

    pub(crate) fn handle_settled(&self, ticket: Ticket) {
        lock(&self.scheduler).handle_settled(ticket);
        self.may_read.notify_one();
    }
}
