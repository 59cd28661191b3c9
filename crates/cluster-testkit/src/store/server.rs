//! Decides when each query of a simulated store takes effect, and what its sender hears.
//!
//! It has no task of its own. Each query is given the time at which it takes effect, and any later use of the store
//! first applies those that are due. So a query that was sent takes effect even if its sender is paused or killed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::time::Duration;

use cluster_types::Seed;
use tokio::time::Instant;

use super::{StaleServer, StoreCosts, StoreFault, StoreServer, StoreUsage, Volume};
use crate::bounds::SPAN_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

type Effect<T> = Box<dyn FnOnce(&mut T) + Send>;

pub(super) struct Server<T> {
    pub(super) data: T,
    latency: Duration,
    pub(super) costs: StoreCosts,
    workers: usize,
    /// When each worker that has been used is free again.
    busy_until: BinaryHeap<Reverse<Instant>>,
    /// By the time at which they take effect, and their number.
    pending: BTreeMap<(Instant, u64), Effect<T>>,
    queries: u64,
    rows_read: u64,
    pub(super) fault: Option<StoreFault>,
    pub(super) stale: Option<(StaleServer, T)>,
}

impl<T> Server<T> {
    pub(super) fn new(data: T, latency: Duration, workers: usize) -> Self {
        Self {
            data,
            latency,
            costs: StoreCosts::default(),
            workers,
            busy_until: BinaryHeap::new(),
            pending: BTreeMap::new(),
            queries: 0,
            rows_read: 0,
            fault: None,
            stale: None,
        }
    }

    pub(super) const fn usage(&self) -> StoreUsage {
        StoreUsage { queries: self.queries, rows_read: self.rows_read }
    }

    /// Returns when the query has run or failed, and which.
    pub(super) fn accept(
        &mut self,
        access: Access,
        written: Volume,
        pool_fault: Option<StoreFault>,
        effect: Effect<T>,
    ) -> (Instant, io::Result<StoreServer>) {
        let StoreCosts { there, back, row_written, megabyte, .. } = self.costs;
        let arrives = after(Instant::now(), there);
        let fault = pool_fault.or(self.fault);
        let refusal =
            |kind, words| (after(arrives, self.latency.saturating_add(back)), Err(io::Error::new(kind, words)));
        let latency = match fault {
            Some(StoreFault::Down) => return refusal(io::ErrorKind::ConnectionRefused, "the store is down"),
            Some(StoreFault::ReadOnly) if access == Access::Write => {
                return refusal(io::ErrorKind::PermissionDenied, "the store refuses writes");
            }
            Some(StoreFault::Slow(latency)) => latency,
            _ => self.latency,
        };
        let ends = self.occupy_worker(arrives, latency.saturating_add(written.cost(row_written, megabyte)));
        self.queries += 1;
        let silence = || Err(io::Error::new(io::ErrorKind::TimedOut, "the store did not answer"));
        if let Some((server, data)) = self.stale_server(access) {
            effect(data);
            return (ends, if access == Access::Read { Ok(server) } else { silence() });
        }
        let (applies, outcome) = match fault {
            Some(StoreFault::LostReplies { one_in }) if self.queries.is_multiple_of(one_in) => (ends, silence()),
            Some(StoreFault::LateWrites { one_in, by }) if self.queries.is_multiple_of(one_in) => {
                (after(ends, by), silence())
            }
            _ => (ends, Ok(StoreServer::Primary)),
        };
        self.pending.insert((applies, self.queries), effect);
        (ends, outcome)
    }

    /// Returns when the work ends.
    fn occupy_worker(&mut self, mut begins: Instant, work: Duration) -> Instant {
        if self.busy_until.len() == self.workers
            && let Some(Reverse(free)) = self.busy_until.pop()
        {
            begins = begins.max(free);
        }
        let ends = after(begins, work);
        self.busy_until.push(Reverse(ends));
        ends
    }

    /// Returns when the sender has what a query has read.
    pub(super) fn answer(&mut self, read: Volume) -> Instant {
        self.rows_read = self.rows_read.saturating_add(read.rows as u64);
        let work = read.cost(self.costs.row_read, self.costs.megabyte);
        let sent = if work.is_zero() { Instant::now() } else { self.occupy_worker(Instant::now(), work) };
        after(sent, self.costs.back)
    }

    /// The one that the last query reaches. It is drawn, because a fixed rhythm would never hit two queries in a row.
    fn stale_server(&mut self, access: Access) -> Option<(StoreServer, &mut T)> {
        let (stale, data) = self.stale.as_mut()?;
        let (server, one_in) = match *stale {
            StaleServer::Replica { .. } if access == Access::Write => return None,
            StaleServer::Replica { one_in } => (StoreServer::Replica, one_in),
            StaleServer::FormerPrimary { one_in } => (StoreServer::FormerPrimary, one_in),
        };
        (Seed::new(self.queries).below(0, one_in.max(1)) == 0).then_some((server, data))
    }

    pub(super) fn apply_due(&mut self) {
        let now = Instant::now();
        while let Some(due) = self.pending.first_entry().filter(|entry| entry.key().0 <= now) {
            due.remove()(&mut self.data);
        }
    }
}

fn after(at: Instant, span: Duration) -> Instant {
    at + span.min(SPAN_MAX)
}
