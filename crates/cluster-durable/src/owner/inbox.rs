//! The scheduler behind its lock, and the signals for the two loops that follow it.

use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::database::Database;
use crate::lock;
use crate::scheduler::{Read, Run, Scheduler, Ticket};

pub(super) struct Inbox {
    pub(super) database: Arc<Database>,
    scheduler: Mutex<Scheduler>,
    may_read: Notify,
    may_run: Notify,
}

async fn wait(signal: &Notify, until: Option<Instant>) {
    match until {
        Some(until) => drop(timeout_at(until, signal.notified()).await),
        None => signal.notified().await,
    }
}

impl Inbox {
    pub(super) fn new(database: Arc<Database>, scheduler: Scheduler) -> Arc<Self> {
        Arc::new(Self { database, scheduler: Mutex::new(scheduler), may_read: Notify::new(), may_run: Notify::new() })
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Scheduler) -> T) -> T {
        let result = change(&mut lock(&self.scheduler));
        self.may_read.notify_one();
        self.may_run.notify_one();
        result
    }

    /// The shards move only a few at a time, so all stop at once, and their running messages end side by side.
    pub(super) async fn stop_when_draining(self: Arc<Self>) {
        self.database.monitor.draining().await;
        self.update(Scheduler::drain);
    }

    pub(super) async fn next_read(&self, rows: usize) -> Read {
        loop {
            let time = self.database.time();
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

    pub(super) async fn next_run(&self) -> Run {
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

    pub(super) fn handle_staged(&self, ticket: &Ticket) {
        lock(&self.scheduler).handle_staged(ticket, Instant::now());
        self.may_run.notify_one();
    }

    pub(super) fn handle_settled(&self, ticket: Ticket) {
        lock(&self.scheduler).handle_settled(ticket);
        self.may_read.notify_one();
    }
}
