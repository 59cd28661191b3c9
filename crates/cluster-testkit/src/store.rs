//! A database for simulated worlds, which takes time, has a limited capacity, and can fail.
//!
//! It has no task of its own. Each query is given the time at which it takes effect, and any later use of the store
//! first applies those that are due. So a query that was sent takes effect even if its sender is paused or killed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use cluster_types::Seed;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

/// A simulated database that holds a `T`. Cheap to clone; clones share the data and the pool.
///
/// Keep it outside the machines with [`Simulation::sharing`](crate::Simulation::sharing), and give each process a
/// [pool](Self::pool). Partitions do not cut it off, so a former owner can always try to write.
///
/// ```
/// use cluster_testkit::{SimStore, StoreFault};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> std::io::Result<()> {
/// let store = SimStore::new(0_u64, Duration::from_millis(10), 8);
/// let pool = store.pool(4);
/// pool.query(|count| *count += 1).await?;
///
/// store.set_fault(Some(StoreFault::LostReplies { one_in: 1 }));
/// assert!(pool.query(|count| *count += 1).await.is_err());
/// assert_eq!(store.inspect(|count| *count), 2, "a write that fails may have happened");
/// # Ok(())
/// # }
/// ```
pub struct SimStore<T> {
    server: Arc<Mutex<Server<T>>>,
    connections: Arc<Semaphore>,
}

/// What is wrong with a [`SimStore`]. It affects the queries that are sent while it is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFault {
    /// Every query fails after the usual latency, without effect.
    Down,
    /// Every query takes this long instead of the usual latency.
    Slow(Duration),
    /// Some queries take effect, but their senders get an error.
    LostReplies {
        /// One of this many is affected.
        one_in: u64,
    },
    /// Some queries fail, and take effect afterwards.
    LateWrites {
        /// One of this many is affected.
        one_in: u64,
        /// The time between the error and the effect.
        by: Duration,
    },
}

/// A second server of a [`SimStore`], which has the data as it was when that server [began](SimStore::set_stale).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StaleServer {
    /// It answers some [reads](SimStore::read), as a replica does behind a pooler.
    Replica {
        /// About one of this many reaches it.
        one_in: u64,
    },
    /// It gets some reads and some other queries, as a primary does that runs again after a fail-over. Those queries take
    /// effect there alone, and fail, because it has no standby.
    FormerPrimary {
        /// About one of this many reaches it.
        one_in: u64,
    },
}

/// The server that has answered a [read](SimStore::read).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreServer {
    /// The one that has every acknowledged write.
    Primary,
    /// A [`StaleServer::Replica`].
    Replica,
    /// A [`StaleServer::FormerPrimary`].
    FormerPrimary,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

type Effect<T> = Box<dyn FnOnce(&mut T) + Send>;

struct Server<T> {
    data: T,
    latency: Duration,
    workers: usize,
    /// When each worker that has been used is free again.
    busy_until: BinaryHeap<Reverse<Instant>>,
    /// By the time at which they take effect, and their number.
    pending: BTreeMap<(Instant, u64), Effect<T>>,
    queries: u64,
    fault: Option<StoreFault>,
    stale: Option<(StaleServer, T)>,
}

impl<T> SimStore<T> {
    /// A store that runs `workers` queries at a time, each for `latency`. The others wait in order.
    ///
    /// # Panics
    /// `workers` is 0.
    #[must_use]
    pub fn new(data: T, latency: Duration, workers: usize) -> Self {
        assert!(workers > 0, "a store needs at least one worker");
        let server = Server {
            data,
            latency,
            workers,
            busy_until: BinaryHeap::new(),
            pending: BTreeMap::new(),
            queries: 0,
            fault: None,
            stale: None,
        };
        Self { server: Arc::new(Mutex::new(server)), connections: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)) }
    }

    /// The same store behind a new pool of connections. A query waits for one before it is sent.
    ///
    /// # Panics
    /// `connections` is 0.
    #[must_use]
    pub fn pool(&self, connections: usize) -> Self {
        assert!(connections > 0, "a pool needs at least one connection");
        let connections = Arc::new(Semaphore::new(connections.min(Semaphore::MAX_PERMITS)));
        Self { server: Arc::clone(&self.server), connections }
    }

    /// Begins a fault for all pools or, with `None`, ends it.
    pub fn set_fault(&self, fault: Option<StoreFault>) {
        self.server().fault = fault;
    }

    /// Begins a stale server with a copy of the data or, with `None`, ends it. It adds to any [fault](Self::set_fault).
    pub fn set_stale(&self, stale: Option<StaleServer>)
    where
        T: Clone,
    {
        let server = &mut *self.server();
        server.stale = stale.map(|stale| (stale, server.data.clone()));
    }

    /// Runs one transaction.
    ///
    /// # Errors
    /// A [fault](StoreFault) is set. The transaction may take effect all the same.
    ///
    /// # Cancel safety
    /// Once it has had a connection, the transaction takes effect even if the future is dropped.
    pub async fn query<R: Send + 'static>(&self, run: impl FnOnce(&mut T) -> R + Send + 'static) -> io::Result<R> {
        Ok(self.send(Access::Write, run).await?.0)
    }

    /// Runs a transaction that only reads, and so may be answered by a [stale server](Self::set_stale).
    ///
    /// # Errors
    /// A [fault](StoreFault) is set.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read<R: Send + 'static>(
        &self,
        run: impl FnOnce(&T) -> R + Send + 'static,
    ) -> io::Result<(R, StoreServer)> {
        self.send(Access::Read, |data| run(data)).await
    }

    async fn send<R: Send + 'static>(
        &self,
        access: Access,
        run: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> io::Result<(R, StoreServer)> {
        let _connection = self.connections.acquire().await;
        let (reply, replied) = oneshot::channel();
        let (ends, outcome) = self.server().accept(access, Box::new(|data| drop(reply.send(run(data)))));
        tokio::time::sleep_until(ends).await;
        self.server().apply_due();
        let server = outcome?;
        Ok((replied.await.map_err(io::Error::other)?, server))
    }

    /// Reads the data at no cost, for a check. It is as the last query to end has left it.
    pub fn inspect<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.server().data)
    }

    fn server(&self) -> MutexGuard<'_, Server<T>> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Server<T> {
    /// Returns when the sender hears of the query, and what.
    fn accept(&mut self, access: Access, effect: Effect<T>) -> (Instant, io::Result<StoreServer>) {
        let mut begins = Instant::now();
        let latency = match self.fault {
            Some(StoreFault::Down) => {
                let error = io::Error::new(io::ErrorKind::ConnectionRefused, "the store is down");
                return (begins + self.latency, Err(error));
            }
            Some(StoreFault::Slow(latency)) => latency,
            _ => self.latency,
        };
        if self.busy_until.len() == self.workers
            && let Some(Reverse(free)) = self.busy_until.pop()
        {
            begins = begins.max(free);
        }
        let ends = begins + latency;
        self.busy_until.push(Reverse(ends));
        self.queries += 1;
        let silence = || Err(io::Error::new(io::ErrorKind::TimedOut, "the store did not answer"));
        if let Some((server, data)) = self.stale_server(access) {
            effect(data);
            return (ends, if access == Access::Read { Ok(server) } else { silence() });
        }
        let (applies, outcome) = match self.fault {
            Some(StoreFault::LostReplies { one_in }) if self.queries.is_multiple_of(one_in) => (ends, silence()),
            Some(StoreFault::LateWrites { one_in, by }) if self.queries.is_multiple_of(one_in) => {
                (ends + by, silence())
            }
            _ => (ends, Ok(StoreServer::Primary)),
        };
        self.pending.insert((applies, self.queries), effect);
        (ends, outcome)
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

    fn apply_due(&mut self) {
        let now = Instant::now();
        while let Some(due) = self.pending.first_entry().filter(|entry| entry.key().0 <= now) {
            due.remove()(&mut self.data);
        }
    }
}

impl<T> Clone for SimStore<T> {
    fn clone(&self) -> Self {
        Self { server: Arc::clone(&self.server), connections: Arc::clone(&self.connections) }
    }
}

impl<T> fmt::Debug for SimStore<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimStore").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    async fn push(store: &SimStore<String>, letter: char) -> bool {
        store.query(move |text| text.push(letter)).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_workers_and_the_pool_each_limit_the_queries_at_a_time() {
        for (workers, connections, rounds) in [(3, 3, 1), (2, 3, 2), (3, 1, 3)] {
            let pool = SimStore::new(String::new(), S, workers).pool(connections);
            let began = Instant::now();
            tokio::join!(push(&pool, 'a'), push(&pool, 'b'), push(&pool, 'c'));
            assert_eq!(began.elapsed(), rounds * S);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_fault_has_its_effect_on_the_data() {
        for (fault, is_acknowledged, seconds, expected) in [
            (StoreFault::Down, false, 1, "bc"),
            (StoreFault::Slow(5 * S), true, 5, "abc"),
            (StoreFault::LostReplies { one_in: 1 }, false, 1, "abc"),
            (StoreFault::LostReplies { one_in: 2 }, true, 1, "abc"),
            (StoreFault::LateWrites { one_in: 1, by: 3 * S / 2 }, false, 1, "bac"),
        ] {
            let store = SimStore::new(String::new(), S, 1);
            let began = Instant::now();
            store.set_fault(Some(fault));
            assert_eq!((push(&store, 'a').await, began.elapsed()), (is_acknowledged, seconds * S), "{fault:?}");
            store.set_fault(None);
            assert!(push(&store, 'b').await && push(&store, 'c').await);
            assert_eq!(store.inspect(String::clone), expected, "{fault:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stale_server_answers_reads_and_acknowledges_no_write() {
        for (stale, is_acknowledged, answer, on_primary) in [
            (StaleServer::Replica { one_in: 1 }, true, ("a", StoreServer::Replica), "ab"),
            (StaleServer::FormerPrimary { one_in: 1 }, false, ("ab", StoreServer::FormerPrimary), "a"),
        ] {
            let store = SimStore::new(String::new(), S, 1);
            push(&store, 'a').await;
            store.set_stale(Some(stale));
            assert_eq!(push(&store, 'b').await, is_acknowledged);
            assert_eq!(store.read(String::clone).await.unwrap(), (answer.0.to_owned(), answer.1));
            store.set_stale(None);
            assert_eq!(store.read(String::clone).await.unwrap(), (on_primary.to_owned(), StoreServer::Primary));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_is_given_up_takes_effect_only_if_it_had_a_connection() {
        let pool = SimStore::new(String::new(), S, 1).pool(1);
        let both = async { tokio::join!(push(&pool, 'a'), push(&pool, 'b')) };
        assert!(tokio::time::timeout(S / 2, both).await.is_err());
        assert!(push(&pool, 'c').await);
        assert_eq!(pool.inspect(String::clone), "ac");
    }
}
