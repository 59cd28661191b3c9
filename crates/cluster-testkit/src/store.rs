//! A database for simulated worlds, which takes time, has a limited capacity, and can fail.

mod server;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use cluster_types::internal::sync::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use crate::bounds::SPAN_MAX;
use server::{Access, Server};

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
    pool: Arc<Pool>,
}

struct Pool {
    connections: Semaphore,
    fault: Mutex<Option<StoreFault>>,
}

impl Pool {
    fn new(connections: usize) -> Arc<Self> {
        Arc::new(Self { connections: Semaphore::new(connections.min(Semaphore::MAX_PERMITS)), fault: Mutex::default() })
    }
}

/// What a query of a [`SimStore`] takes beside its latency. By default that is nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreCosts {
    /// The way to the store, which keeps no worker busy.
    pub there: Duration,
    /// The way back. The query has taken effect by then.
    pub back: Duration,
    /// A worker's time for each row that is written.
    pub row_written: Duration,
    /// A worker's time for each row that is read.
    pub row_read: Duration,
    /// A worker's time for each million bytes, in either direction.
    pub megabyte: Duration,
}

/// How much a query writes or reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Volume {
    /// The number of rows.
    pub rows: usize,
    /// Their bytes.
    pub bytes: usize,
}

impl Volume {
    /// That of rows with these lengths.
    pub fn of(lengths: impl IntoIterator<Item = usize>) -> Self {
        lengths
            .into_iter()
            .fold(Self::default(), |sum, len| Self { rows: sum.rows + 1, bytes: sum.bytes.saturating_add(len) })
    }

    fn cost(self, row: Duration, megabyte: Duration) -> Duration {
        let times = |each: Duration, count: f64| {
            Duration::from_secs_f64((each.as_secs_f64() * count).min(SPAN_MAX.as_secs_f64()))
        };
        times(row, self.rows as f64) + times(megabyte, self.bytes as f64 / 1e6)
    }
}

/// What a [`SimStore`] has done for all its pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreUsage {
    /// The queries that it has run.
    pub queries: u64,
    /// The rows that they have read.
    pub rows_read: u64,
}

/// What is wrong with a [`SimStore`]. It affects the queries that are sent while it is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFault {
    /// Every query fails after the usual latency, without effect.
    Down,
    /// Every query takes this long instead of the usual latency.
    Slow(Duration),
    /// Reads work, and every other query fails after the usual latency, without effect.
    ReadOnly,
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

impl<T> SimStore<T> {
    /// A store that runs `workers` queries at a time, each for `latency`. The others wait in order.
    ///
    /// # Panics
    /// `workers` is 0.
    #[must_use]
    pub fn new(data: T, latency: Duration, workers: usize) -> Self {
        assert!(workers > 0, "a store needs at least one worker");
        Self { server: Arc::new(Mutex::new(Server::new(data, latency, workers))), pool: Pool::new(usize::MAX) }
    }

    /// The same store behind a new pool of connections. A query waits for one before it is sent.
    ///
    /// # Panics
    /// `connections` is 0.
    #[must_use]
    pub fn pool(&self, connections: usize) -> Self {
        assert!(connections > 0, "a pool needs at least one connection");
        Self { server: Arc::clone(&self.server), pool: Pool::new(connections) }
    }

    /// Changes the costs for all pools. Those by row and by byte apply to [`query_sized`](Self::query_sized) and
    /// [`read_sized`](Self::read_sized).
    pub fn set_costs(&self, costs: StoreCosts) {
        self.server.lock().costs = costs;
    }

    /// Begins a fault for this pool and its clones alone or, with `None`, ends it. It replaces that of all pools meanwhile.
    pub fn set_pool_fault(&self, fault: Option<StoreFault>) {
        *self.pool.fault.lock() = fault;
    }

    /// The counts since it was made.
    #[must_use]
    pub fn usage(&self) -> StoreUsage {
        self.server.lock().usage()
    }

    /// Begins a fault for all pools or, with `None`, ends it.
    pub fn set_fault(&self, fault: Option<StoreFault>) {
        self.server.lock().fault = fault;
    }

    /// Begins a stale server with a copy of the data or, with `None`, ends it. It adds to any [fault](Self::set_fault).
    pub fn set_stale(&self, stale: Option<StaleServer>)
    where
        T: Clone,
    {
        let server = &mut *self.server.lock();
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
        self.query_sized(Volume::default(), run).await
    }

    /// Like [`query`](Self::query), at the [cost](Self::set_costs) of what it writes.
    ///
    /// # Errors
    /// As for [`query`](Self::query).
    ///
    /// # Cancel safety
    /// As for [`query`](Self::query).
    pub async fn query_sized<R: Send + 'static>(
        &self,
        written: Volume,
        run: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> io::Result<R> {
        Ok(self.send(Access::Write, written, |data| (run(data), Volume::default())).await?.0)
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
        self.read_sized(|data| (run(data), Volume::default())).await
    }

    /// Like [`read`](Self::read), at the [cost](Self::set_costs) of what the transaction says that it has read.
    ///
    /// # Errors
    /// A [fault](StoreFault) is set.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read_sized<R: Send + 'static>(
        &self,
        run: impl FnOnce(&T) -> (R, Volume) + Send + 'static,
    ) -> io::Result<(R, StoreServer)> {
        self.send(Access::Read, Volume::default(), |data| run(data)).await
    }

    async fn send<R: Send + 'static>(
        &self,
        access: Access,
        written: Volume,
        run: impl FnOnce(&mut T) -> (R, Volume) + Send + 'static,
    ) -> io::Result<(R, StoreServer)> {
        let _connection = self.pool.connections.acquire().await;
        let (reply, replied) = oneshot::channel();
        let fault = *self.pool.fault.lock();
        let (ends, outcome) =
            self.server.lock().accept(access, written, fault, Box::new(|data| drop(reply.send(run(data)))));
        tokio::time::sleep_until(ends).await;
        self.server.lock().apply_due();
        let server = outcome?;
        let (result, read) = replied.await.map_err(io::Error::other)?;
        let arrives = self.server.lock().answer(read);
        if arrives > Instant::now() {
            tokio::time::sleep_until(arrives).await;
        }
        Ok((result, server))
    }

    /// Reads the data at no cost, for a check. It is as the last query to end has left it.
    pub fn inspect<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.server.lock().data)
    }
}

impl<T> Clone for SimStore<T> {
    fn clone(&self) -> Self {
        Self { server: Arc::clone(&self.server), pool: Arc::clone(&self.pool) }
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
            (StoreFault::ReadOnly, false, 1, "bc"),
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
    async fn a_query_costs_its_ways_its_rows_and_its_bytes_and_takes_effect_between_the_ways() {
        let store = SimStore::new(String::new(), S, 1);
        store.set_costs(StoreCosts {
            there: 2 * S,
            back: 4 * S,
            row_written: 8 * S,
            row_read: 16 * S,
            megabyte: 64 * S,
        });
        let volume = Volume::of([400_000, 100_000]);
        let began = Instant::now();
        let watch = async {
            tokio::time::sleep((2 + 1 + 2 * 8 + 32 + 1) * S).await;
            store.inspect(String::clone)
        };
        let (written, seen) = tokio::join!(store.query_sized(volume, |text| text.push('a')), watch);
        assert_eq!((written.is_ok(), &*seen, began.elapsed()), (true, "a", (2 + 1 + 2 * 8 + 32 + 4) * S));
        let began = Instant::now();
        store.read_sized(move |_| ((), volume)).await.unwrap();
        assert_eq!(began.elapsed(), (2 + 1 + 2 * 16 + 32 + 4) * S);
        assert_eq!(store.usage(), StoreUsage { queries: 2, rows_read: 2 });
    }

    #[tokio::test(start_paused = true)]
    async fn a_fault_can_strike_one_pool_or_only_the_writes() {
        let store = SimStore::new(String::new(), S, 1);
        let pool = store.pool(1);
        pool.set_pool_fault(Some(StoreFault::ReadOnly));
        assert_eq!([push(&pool.clone(), 'a').await, push(&store, 'b').await], [false, true]);
        assert_eq!(pool.read(String::clone).await.unwrap().0, "b");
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
