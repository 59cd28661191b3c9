//! Simulated nodes without seeds or voters, whose arbiter is their store. Each takes requests while it is ready.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_durable::store::{Arbiter, Store, Tables};
use cluster_durable::{Durable, DurableError, Entity, Settings, Turn};
use cluster_manager::health::Health;
use cluster_manager::{Channel, Cluster, HandlerError};
use cluster_testkit::{SimStore, StackConfig, StackWorld};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, interval};

use crate::fleet::{MS, S};

/// The failure timeout.
pub(crate) const P: Duration = Duration::from_millis(6_300);

pub(crate) const SHARDS: u32 = 24;

/// Enough that each shard has one.
const KEYS: usize = 101;

/// Keeps the numbers of its requests, and replies with the node that has handled one.
pub(crate) struct Marks(pub(crate) usize);

impl Entity for Marks {
    const CHANNEL: Channel = Channel(100);
    type State = Vec<usize>;
    type Request = usize;
    type Reply = usize;

    async fn handle(&self, _: &mut Turn<Self>, marks: &mut Vec<usize>, mark: usize) -> Result<usize, HandlerError> {
        marks.push(mark);
        Ok(self.0)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) from: usize,
    pub(crate) began: Instant,
    pub(crate) end: Option<(Instant, Result<usize, String>)>,
}

#[derive(Default)]
struct Load {
    /// The key of each is its index, modulo `KEYS`.
    calls: Vec<Call>,
    /// The nodes that take requests.
    open: BTreeSet<usize>,
}

pub(crate) struct Replicas {
    pub(crate) world: StackWorld,
    pub(crate) store: SimStore<Tables>,
    pub(crate) pools: BTreeMap<usize, SimStore<Tables>>,
    pub(crate) settings: Settings,
    pub(crate) shards: u32,
    /// Between two requests of a node.
    pub(crate) spacing: Duration,
    pub(crate) handles: BTreeMap<usize, Durable<Marks>>,
    load: Arc<Mutex<Load>>,
}

impl Replicas {
    pub(crate) fn empty() -> Self {
        let mut settings = Settings::default();
        settings.arbiter = Some(Arbiter::Store);
        settings.waits_for_store = true;
        Self {
            world: StackWorld::new(StackConfig { lifelines: true, ..StackConfig::default() }, 1),
            store: SimStore::new(Tables::default(), 2 * MS, 64),
            pools: BTreeMap::new(),
            settings,
            shards: SHARDS,
            spacing: 100 * MS,
            handles: BTreeMap::new(),
            load: Arc::default(),
        }
    }

    pub(crate) fn of(count: usize) -> Self {
        let mut replicas = Self::empty();
        replicas.start(count);
        replicas.settle();
        replicas
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        self.load.lock().unwrap()
    }

    /// Each has a new name. Returns their numbers.
    pub(crate) fn start(&mut self, count: usize) -> Vec<usize> {
        let numbers = Vec::from_iter(self.pools.len()..self.pools.len() + count);
        for &node in &numbers {
            self.world.start(node, &[]);
            self.serve(node, |pool| Arc::new(pool));
        }
        numbers
    }

    /// Takes a node that the world has started.
    pub(crate) fn serve(&mut self, node: usize, store: impl FnOnce(SimStore<Tables>) -> Arc<dyn Store>) {
        let (cluster, pool) = (self.world.cluster(node).clone(), self.store.pool(4));
        self.pools.insert(node, pool.clone());
        let marks = self.world.block_on(async { Durable::new(&cluster, "marks", self.shards) }).unwrap();
        self.handles.insert(node, marks.clone());
        self.load().open.insert(node);
        let (store, settings, load, spacing) =
            (store(pool), self.settings.clone(), Arc::clone(&self.load), self.spacing);
        self.world.spawn_on(node, async move {
            marks.serve(Marks(node), store, settings).await.unwrap();
            take_requests(node, cluster, marks, &load, spacing).await;
        });
    }

    /// As after SIGTERM, they finish their requests first.
    pub(crate) fn stop(&mut self, nodes: &[usize]) {
        self.load().open.retain(|node| !nodes.contains(node));
        let load = Arc::clone(&self.load);
        let is_running = |call: &Call| nodes.contains(&call.from) && call.end.is_none();
        self.world.run_until(30 * S, |_| !load.lock().unwrap().calls.iter().any(is_running)).unwrap();
        nodes.iter().for_each(|node| self.world.leave(*node));
    }

    pub(crate) fn crash(&mut self, node: usize) {
        self.load().open.remove(&node);
        self.world.crash(node);
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        self.load().open.iter().copied().collect()
    }

    pub(crate) fn now(&mut self) -> Instant {
        self.world.block_on(async { Instant::now() })
    }

    pub(crate) fn health(&mut self, node: usize) -> Health {
        let cluster = self.world.cluster(node).clone();
        self.world.block_on(cluster.health())
    }

    pub(crate) fn problem(&mut self, node: usize, kind: &str) -> Option<String> {
        let problems = self.health(node).diagnose();
        problems.into_iter().find(|problem| problem.kind.as_str() == kind).map(|problem| problem.text)
    }

    /// The shards that a node says that it serves.
    pub(crate) fn shards_of(&mut self, node: usize) -> Vec<u32> {
        let health = self.health(node);
        let own = health.shards.first().and_then(|group| group.member(self.world.name(node).as_str()));
        own.map(|member| member.shards.clone()).unwrap_or_default()
    }

    /// Whether these are ready, each has shards, and they have all.
    pub(crate) fn serve_all(&mut self, nodes: &[usize]) -> bool {
        let shares = Vec::from_iter(nodes.iter().map(|node| self.shards_of(*node)));
        let mut all = shares.concat();
        all.sort_unstable();
        all.into_iter().eq(0..self.shards) && nodes.iter().all(|node| self.health(*node).is_ready())
    }

    pub(crate) fn until(&mut self, limit: Duration, what: &str, holds: impl Fn(&mut Self) -> bool) -> Duration {
        let began = self.now();
        while !holds(self) {
            if self.now() - began >= limit {
                let all = self.running().into_iter().map(|node| format!("{node}: {}", self.health(node)));
                panic!("not within {limit:?}: {what}\n{}", Vec::from_iter(all).join("\n"));
            }
            self.world.run_for(50 * MS);
        }
        self.now() - began
    }

    /// Waits until all nodes serve, and no shard has moved for two seconds.
    pub(crate) fn settle(&mut self) {
        self.until(60 * S, "the shards settle", |replicas| {
            let nodes = replicas.running();
            let shares = |replicas: &mut Self| Vec::from_iter(nodes.iter().map(|node| replicas.shards_of(*node)));
            let before = shares(replicas);
            replicas.world.run_for(2 * S);
            replicas.serve_all(&nodes) && shares(replicas) == before
        });
    }

    pub(crate) fn calls_since(&self, since: Instant) -> Vec<Call> {
        self.load().calls.iter().filter(|call| call.began >= since).cloned().collect()
    }

    pub(crate) fn failures(&self) -> Vec<Call> {
        self.load().calls.iter().filter(|call| matches!(call.end, Some((_, Err(_))))).cloned().collect()
    }

    /// Runs until the requests of the next `span` have ended. Returns how many have failed, and how many there were.
    pub(crate) fn failures_during(&mut self, span: Duration) -> (usize, usize) {
        let first = self.load().calls.len();
        self.world.run_for(span);
        let sent = first..self.load().calls.len();
        self.until(30 * S, "they end", |replicas| {
            replicas.load().calls[sent.clone()].iter().all(|it| it.end.is_some())
        });
        (self.load().calls[sent.clone()].iter().filter(|it| matches!(it.end, Some((_, Err(_))))).count(), sent.len())
    }

    /// By key.
    fn marks(&mut self) -> Vec<Vec<usize>> {
        let ready = self.running().into_iter().find(|node| self.health(*node).is_ready()).unwrap();
        let marks = self.handles[&ready].clone();
        let read = async |key: usize| marks.read(&key.to_string(), None, 30 * S).await.map(|found| found.state);
        self.world.block_on(try_join_all((0..KEYS).map(read))).unwrap()
    }

    /// For each key, the nodes that have applied the requests that began since then, in their order.
    pub(crate) fn owners_since(&mut self, since: Instant) -> Vec<Vec<usize>> {
        let (marks, load) = (self.marks(), self.load());
        let owners = |marks: Vec<usize>| {
            let calls = marks.into_iter().map(|mark| &load.calls[mark]).filter(|call| call.began >= since);
            let mut owners = Vec::from_iter(calls.filter_map(|call| call.end.clone()?.1.ok()));
            owners.dedup();
            owners
        };
        marks.into_iter().map(owners).collect()
    }

    /// How long it takes until a node has an answer for a key of each shard, if it asks after a pause.
    pub(crate) fn time_to_serve_all(&mut self, node: usize, pause: Duration) -> Duration {
        let (began, marks) = (self.now(), self.handles[&node].clone());
        self.world.run_for(pause);
        let read = async |key: usize| marks.read(&key.to_string(), None, 30 * S).await.map(drop);
        self.world.block_on(try_join_all((0..KEYS).map(read))).unwrap();
        self.now() - began
    }

    /// Checks that each answered request was applied, and none twice.
    pub(crate) fn audit(&mut self) {
        let calls = self.load().calls.clone();
        let mut applied = self.marks().concat();
        applied.sort_unstable();
        assert!(applied.is_sorted_by(|a, b| a < b), "a request was applied twice");
        let answered = Vec::from_iter((0..calls.len()).filter(|index| matches!(calls[*index].end, Some((_, Ok(_))))));
        assert!(!answered.is_empty() && answered.iter().all(|mark| applied.binary_search(mark).is_ok()), "one is lost");
    }
}

async fn take_requests(node: usize, cluster: Cluster, marks: Durable<Marks>, load: &Mutex<Load>, spacing: Duration) {
    let call = async |index: usize| {
        let outcome: Result<_, DurableError> = marks.ask(&(index % KEYS).to_string(), index, 20 * S).await;
        load.lock().unwrap().calls[index].end = Some((Instant::now(), outcome.map_err(|error| error.to_string())));
    };
    let mut ticks = interval(spacing);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = running.next() => continue,
            _ = ticks.tick() => {}
        }
        let is_ready = cluster.health().await.is_ready();
        let mut load = load.lock().unwrap();
        if is_ready && load.open.contains(&node) {
            running.push(call(load.calls.len()));
            load.calls.push(Call { from: node, began: Instant::now(), end: None });
        }
    }
}
