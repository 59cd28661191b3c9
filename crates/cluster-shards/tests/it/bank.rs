//! A service in the shape of production: its store takes time, and its callers do not slow down. Each shard has a
//! balance in memory only, so state that does not move along is noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_manager::health::Health;
use cluster_manager::shutdown::ShutdownReport;
use cluster_manager::{Channel, ClusterConfig, Fate, HandlerError, Roster, TypedRequest};
use cluster_shards::{Service, Shard, ShardError, Shards};
use cluster_testkit::internal::name_of;
use cluster_testkit::{SimStore, StackConfig, StackWorld};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::fleet::{MS, P, S};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Order {
    Read,
    /// Adds one, after a query.
    Deposit,
    Wait(Duration),
    Carry(String),
    Fail(u64),
    FailAfter(Duration),
    /// Waits, and then asks another key with a timeout of 10 s.
    Forward(Duration, String, Box<Self>),
}

impl TypedRequest for Order {
    const CHANNEL: Channel = Channel(100);
    type Reply = u64;
}

/// What the service does, and what it has done.
#[derive(Debug, Default)]
pub(crate) struct Books {
    pub(crate) queries_per_load: u32,
    pub(crate) load_timeout: Option<Duration>,
    /// A load that is passed state fails after this time.
    pub(crate) passed_fails_after: Option<Duration>,
    pub(crate) save_takes: Duration,
    pub(crate) save_awaits_stopping: bool,
    /// The members on which every load fails.
    pub(crate) broken: BTreeSet<usize>,
    /// The shards whose loads never end.
    pub(crate) hanging: BTreeSet<u32>,
    /// The member of each load that has begun.
    pub(crate) loads: Vec<usize>,
    pub(crate) deposits: usize,
    /// The requests of handlers.
    pub(crate) inner: Vec<Call>,
    calls: Vec<Call>,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) key: String,
    pub(crate) outcome: Result<u64, (Fate, String)>,
    pub(crate) took: Duration,
}

impl Call {
    async fn make(shards: &Shards<Order>, key: String, order: Order, timeout: Duration) -> Self {
        let began = Instant::now();
        let outcome = shards.ask(&key, order, timeout).await.map_err(|error| (error.fate(), error.to_string()));
        Self { key, outcome, took: began.elapsed() }
    }

    pub(crate) fn fate(&self) -> Option<Fate> {
        self.outcome.as_ref().err().map(|(fate, _)| *fate)
    }
}

/// How many were answered, how many were not sent, and how many may have been handled.
pub(crate) fn tally(calls: &[Call]) -> [usize; 3] {
    [None, Some(Fate::NotSent), Some(Fate::MaybeDelivered)]
        .map(|fate| calls.iter().filter(|call| call.fate() == fate).count())
}

struct Accounts {
    node: usize,
    shards: Shards<Order>,
    store: SimStore<()>,
    books: Arc<Mutex<Books>>,
}

impl Accounts {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }
}

impl Service for Accounts {
    type Request = Order;
    type State = u64;

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<u64, HandlerError> {
        self.books().loads.push(self.node);
        if self.books().hanging.contains(&shard.index()) {
            std::future::pending::<()>().await;
        }
        let queries = self.books().queries_per_load;
        let deadline = Instant::now() + self.books().load_timeout.unwrap_or(60 * S);
        for _ in 0..queries {
            tokio::time::timeout_at(deadline, self.store.query(|()| ())).await.map_err(std::io::Error::from)??;
        }
        let fails_after = self.books().passed_fails_after;
        if let Some(after) = fails_after
            && passed.is_some()
        {
            sleep(after).await;
            return Err(HandlerError::failed("the state is damaged"));
        }
        if self.books().broken.contains(&self.node) {
            return Err(HandlerError::failed("wrong password"));
        }
        Ok(passed.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap())))
    }

    async fn handle(&self, _: &Shard, balance: &mut u64, order: Order) -> Result<u64, HandlerError> {
        match order {
            Order::Read | Order::Carry(_) => {}
            Order::Fail(_) => return Err(HandlerError::failed("as ordered")),
            Order::FailAfter(span) => {
                sleep(span).await;
                return Err(HandlerError::failed("as ordered"));
            }
            Order::Deposit => {
                self.store.query(|()| ()).await?;
                self.books().deposits += 1;
                *balance += 1;
            }
            Order::Wait(span) => sleep(span).await,
            Order::Forward(after, key, order) => {
                sleep(after).await;
                let call = Call::make(&self.shards, key, *order, 10 * S).await;
                let outcome = call.outcome.clone();
                self.books().inner.push(call);
                outcome.map_err(|(_, words)| HandlerError::failed(words))?;
            }
        }
        Ok(*balance)
    }

    async fn save(&self, shard: &Shard, balance: u64) -> Result<Option<Vec<u8>>, HandlerError> {
        if self.books().save_awaits_stopping {
            shard.term().stopping().await;
        }
        let takes = self.books().save_takes;
        sleep(takes).await;
        Ok(Some(balance.to_le_bytes().into()))
    }
}

pub(crate) struct Bank {
    pub(crate) world: StackWorld,
    pub(crate) store: SimStore<()>,
    /// On the first voter, which serves nothing.
    pub(crate) caller: Shards<Order>,
    pub(crate) servers: BTreeMap<usize, Shards<Order>>,
    /// A key of each shard, in order.
    pub(crate) keys: Vec<String>,
    /// The number of shards that servers are started with.
    pub(crate) count: u32,
    books: Arc<Mutex<Books>>,
}

impl Bank {
    /// Three voters that have finished their start. Servers are the nodes from 3 on.
    pub(crate) fn new(count: u32, latency: Duration, workers: usize) -> Self {
        let configure = |i: usize, config: &mut ClusterConfig| {
            config.roster = (i < 3).then(|| Roster::new((0..3).map(name_of)).unwrap());
        };
        let config = StackConfig { configure_one: Some(Arc::new(configure)), lifelines: true, ..Default::default() };
        let mut world = StackWorld::new(config, 1);
        world.start_cluster(3);
        world.run_for(P + S);
        let cluster = world.cluster(0).clone();
        let caller = world.block_on(async { Shards::new(&cluster, "bank", count) }).unwrap();
        let keys = BTreeMap::from_iter((0..20 * count).map(|n| (caller.shard_of(n.to_string()), n.to_string())));
        assert_eq!(keys.len(), count as usize);
        let books = Arc::new(Mutex::new(Books { queries_per_load: 1, ..Books::default() }));
        let store = SimStore::new((), latency, workers);
        Self { world, store, caller, servers: BTreeMap::new(), keys: keys.into_values().collect(), count, books }
    }

    /// With servers that have settled, and a balance of 1 in each shard.
    pub(crate) fn open(mut self, servers: usize) -> Self {
        for i in 3..3 + servers {
            self.start(i);
        }
        self.world.run_for(2 * P);
        assert_eq!(self.ask_all(&Order::Deposit), vec![1; self.keys.len()]);
        self.books().loads.clear();
        self.books().deposits = 0;
        self
    }

    pub(crate) fn start(&mut self, i: usize) {
        self.world.start(i, &[0]);
        self.serve(i);
    }

    pub(crate) fn serve(&mut self, node: usize) {
        let cluster = self.world.cluster(node).clone();
        self.world.block_on(async {
            let shards = Shards::new(&cluster, "bank", self.count).unwrap();
            let books = Arc::clone(&self.books);
            shards.serve(Accounts { node, shards: shards.clone(), store: self.store.pool(10), books }, 1).unwrap();
            self.servers.insert(node, shards);
        });
    }

    pub(crate) fn shut_down(&mut self, i: usize, timeout: Duration) -> oneshot::Receiver<ShutdownReport> {
        let cluster = self.world.cluster(i).clone();
        let (done, report) = oneshot::channel();
        self.world.spawn_on(i, async move { drop(done.send(cluster.shutdown(timeout).await)) });
        report
    }

    pub(crate) fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }

    pub(crate) fn ask(&mut self, shard: usize, order: Order, timeout: Duration) -> Result<u64, ShardError> {
        self.world.block_on(self.caller.ask(&self.keys[shard], order, timeout))
    }

    pub(crate) fn ask_all(&mut self, order: &Order) -> Vec<u64> {
        let asks = self.keys.iter().map(|key| self.caller.ask(key, order.clone(), 60 * S));
        self.world.block_on(futures_util::future::try_join_all(asks)).unwrap()
    }

    /// How many shards have lost their balance.
    pub(crate) fn lost(&mut self) -> usize {
        self.ask_all(&Order::Read).into_iter().filter(|balance| *balance == 0).count()
    }

    pub(crate) fn forward(&self, after: Duration, shard: usize, order: Order) -> Order {
        Order::Forward(after, self.keys[shard].clone(), Box::new(order))
    }

    /// Sends a request without waiting for it. Its outcome goes to [`calls`](Self::calls).
    pub(crate) fn send(&mut self, shard: usize, order: Order, timeout: Duration) {
        let caller = self.caller.clone();
        let key = self.keys[shard % self.keys.len()].clone();
        let books = Arc::clone(&self.books);
        self.world.spawn_on(0, async move {
            let call = Call::make(&caller, key, order, timeout).await;
            books.lock().unwrap().calls.push(call);
        });
    }

    /// Calls `act` with 0, 1 and so on, at a fixed rate.
    pub(crate) fn repeat(&mut self, per_second: u32, seconds: u32, mut act: impl FnMut(&mut Self, usize)) {
        for n in 0..per_second * seconds {
            act(self, n as usize);
            self.world.run_for(((n + 1) * 1_000 / per_second - n * 1_000 / per_second) * MS);
        }
    }

    /// Lets time pass, and takes the calls that have ended.
    pub(crate) fn calls(&mut self, after: Duration) -> Vec<Call> {
        self.world.run_for(after);
        std::mem::take(&mut self.books().calls)
    }

    pub(crate) fn health(&mut self, i: usize) -> Health {
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(cluster.health())
    }

    pub(crate) fn unowned(&mut self) -> usize {
        self.health(0).shards[0].unowned
    }

    pub(crate) fn shards_at(&self, i: usize) -> Vec<usize> {
        (0..self.keys.len()).filter(|shard| self.caller.owner(&self.keys[*shard]) == Some(name_of(i))).collect()
    }
}
