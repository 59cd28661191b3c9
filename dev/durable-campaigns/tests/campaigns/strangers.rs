//! Previews with the cluster's token come and go, each on a copy of a database, while databases, processes and paths
//! fail. An acknowledged write must be in its caller's database. `SIMULATION_SEED=1000..1500` tries other seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, Entity, Settings, Turn};
use cluster_manager::types::Rng;
use cluster_manager::{Channel, HandlerError};
use cluster_sites::internal::Bug;
use cluster_testkit::{Act, Nemesis, SimNode, SimStore, Simulation, StoreFault};
use tokio::time::sleep;

const MISPLACED: &str = "an acknowledged write is not in its caller's database";

const SHARDS: u32 = 8;
const KEYS: u64 = 16;
const DATABASES_MAX: usize = 3;
const LAST_FAULT: Duration = Duration::from_secs(70);

/// The index of the first database.
const PRODUCTION: usize = 0;

/// This replica of production runs throughout. The caller reaches it, which is what keeps a caller with its database.
const SEED: usize = 0;

/// This member only calls.
const CALLER: usize = 1;

/// The rest of the first nodes are replicas of production too.
const NODES: usize = 4;

/// Keeps the numbers of its requests.
struct Marks;

impl Entity for Marks {
    const CHANNEL: Channel = Channel(100);
    type State = Vec<u64>;
    type Request = u64;
    type Reply = ();

    async fn handle(&self, _: &mut Turn<Self>, marks: &mut Vec<u64>, mark: u64) -> Result<(), HandlerError> {
        marks.push(mark);
        Ok(())
    }
}

struct Database {
    store: SimStore<Tables>,
    /// The marks that were acknowledged to its callers, each with the caller.
    acknowledged: BTreeMap<u64, usize>,
}

impl Database {
    fn new(tables: Tables) -> Self {
        Self { store: SimStore::new(tables, Duration::from_millis(5), 64), acknowledged: BTreeMap::new() }
    }
}

struct World {
    databases: Vec<Database>,
    /// The database of each node.
    database_of: Vec<usize>,
    last_mark: u64,
    is_under_load: bool,
    is_audited: bool,
}

struct Shared(Mutex<World>);

impl Shared {
    fn new() -> Self {
        Self(Mutex::new(World {
            databases: vec![Database::new(Tables::default())],
            database_of: vec![PRODUCTION; NODES],
            last_mark: 0,
            is_under_load: true,
            is_audited: false,
        }))
    }

    fn with<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        access(&mut self.0.lock().unwrap())
    }
}

async fn member(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start_joining(node.builder())?;
    let marks = Durable::new(&cluster, "marks", SHARDS)?;
    let shared = node.shared::<Shared>();
    let database = shared.with(|world| world.database_of[node.index()]);
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    settings.waits_for_store = true;
    if node.index() != CALLER {
        let pool = shared.with(|world| world.databases[database].store.pool(4));
        node.expose(pool.clone());
        marks.serve(Marks, Arc::new(pool), settings).await?;
    }
    node.expose(marks.clone());
    while shared.with(|world| world.is_under_load) {
        node.spawn(write(node.clone(), marks.clone(), database));
        sleep(S / 3).await;
    }
    std::future::pending().await
}

async fn write(node: SimNode, marks: Durable<Marks>, database: usize) {
    let shared = node.shared::<Shared>();
    let mark = shared.with(|world| {
        world.last_mark += 1;
        world.last_mark
    });
    if marks.ask(&(mark % KEYS).to_string(), mark, 3 * S).await.is_ok() {
        shared.with(|world| world.databases[database].acknowledged.insert(mark, node.index()));
    }
}

struct Platform {
    nemesis: Nemesis,
    shared: Arc<Shared>,
    draws: Rng,
    /// The running replicas, without the seed.
    replicas: Vec<usize>,
}

impl Platform {
    async fn run(nemesis: Nemesis) -> Result<(), Failure> {
        let replicas = (CALLER + 1..NODES).collect();
        let mut platform = Self { shared: nemesis.shared(), draws: nemesis.rng("faults"), nemesis, replicas };
        platform.add_copy_of(PRODUCTION).await?;
        while platform.nemesis.now() < LAST_FAULT {
            for _ in 0..=platform.draws.below(4) {
                platform.fault().await?;
                platform.wait().await;
            }
            platform.nemesis.sleep((15 * S).mul_f64(platform.draws.fraction())).await;
            platform.mend().await?;
        }
        platform.audit().await
    }

    /// From 4 ms to 4 s.
    async fn wait(&mut self) {
        self.nemesis.sleep(Duration::from_millis(4 << self.draws.below(11))).await;
    }

    fn stores(&self) -> Vec<SimStore<Tables>> {
        self.shared.with(|world| world.databases.iter().map(|database| database.store.clone()).collect())
    }

    fn exposed<T: Send + Sync + 'static>(&self, node: usize) -> Option<Arc<T>> {
        self.nemesis.nodes().into_iter().find(|it| it.index() == node)?.exposed()
    }

    async fn fault(&mut self) -> Result<(), String> {
        let stores = self.stores();
        let database = self.draws.below(stores.len() as u64) as usize;
        let fault = [StoreFault::Down, StoreFault::ReadOnly, StoreFault::Slow(8 * S)][self.draws.below(3) as usize];
        self.draws.shuffle(&mut self.replicas);
        let Some(&node) = self.replicas.first() else { return self.start(database).await };
        match self.draws.below(10) {
            0..3 => {
                self.nemesis.note(&format!("the fault of database {database} is {fault:?}"));
                stores[database].set_fault(Some(fault));
            }
            3 => {
                self.nemesis.note(&format!("the store's fault for node {node} is {fault:?}"));
                self.exposed::<SimStore<Tables>>(node).inspect(|pool| pool.set_pool_fault(Some(fault)));
            }
            4 => {
                self.replicas.remove(0);
                self.nemesis.act(if self.draws.below(2) == 0 { Act::Crash(node) } else { Act::Leave(node) }).await?;
            }
            5 => {
                self.nemesis.note(&format!("node {node} restarts on database {database}"));
                self.nemesis.crash(node).await?;
                self.shared.with(|world| world.database_of[node] = database);
                self.nemesis.act(Act::Start { node, seeds: vec![SEED] }).await?;
            }
            6 => self.nemesis.isolate(node).await?,
            7 if stores.len() < DATABASES_MAX => self.add_copy_of(database).await?,
            _ => self.start(database).await?,
        }
        Ok(())
    }

    async fn add_copy_of(&mut self, original: usize) -> Result<(), String> {
        let stores = self.stores();
        self.nemesis.note(&format!("database {} is a copy of {original}", stores.len()));
        self.shared.with(|world| world.databases.push(Database::new(stores[original].inspect(Tables::clone))));
        self.wait().await;
        self.start(stores.len()).await
    }

    async fn start(&mut self, database: usize) -> Result<(), String> {
        let node = self.shared.with(|world| {
            world.database_of.push(database);
            world.database_of.len() - 1
        });
        self.replicas.push(node);
        self.nemesis.note(&format!("node {node} uses database {database}"));
        self.nemesis.act(Act::Start { node, seeds: vec![SEED] }).await
    }

    async fn mend(&self) -> Result<(), String> {
        self.stores().iter().for_each(|store| store.set_fault(None));
        let pools = self.replicas.iter().filter_map(|node| self.exposed::<SimStore<Tables>>(*node));
        pools.for_each(|pool| pool.set_pool_fault(None));
        self.nemesis.heal().await
    }

    /// Reads each database while the others are down, so that no answer can come from those.
    async fn audit(mut self) -> Result<(), Failure> {
        self.shared.with(|world| world.is_under_load = false);
        let stores = self.stores();
        for database in 0..stores.len() {
            for (index, store) in stores.iter().enumerate() {
                store.set_fault((index != database).then_some(StoreFault::Down));
            }
            let reader = if database == PRODUCTION {
                CALLER
            } else {
                self.start(database).await?;
                self.replicas[self.replicas.len() - 1]
            };
            self.nemesis.sleep(5 * S).await;
            self.check(database, reader).await?;
        }
        self.shared.with(|world| world.is_audited = true);
        Ok(self.mend().await?)
    }

    async fn check(&self, database: usize, reader: usize) -> Result<(), Failure> {
        let marks = self.exposed::<Durable<Marks>>(reader).ok_or("the reader has not started")?;
        let mut stored = BTreeSet::new();
        for key in 0..KEYS {
            stored.extend(marks.read(&key.to_string(), None, 30 * S).await?.state);
        }
        let acknowledged = self.shared.with(|world| world.databases[database].acknowledged.clone());
        if database == PRODUCTION && !acknowledged.values().any(|node| *node == CALLER) {
            return Err("the caller has written nothing".into());
        }
        match acknowledged.iter().find(|(mark, _)| !stored.contains(*mark)) {
            Some((mark, node)) => Err(format!("{MISPLACED}: database {database} lacks {mark} of node {node}").into()),
            None => Ok(()),
        }
    }
}

fn simulation() -> Simulation {
    Simulation::new(NODES)
        .at_least(NODES)
        .sharing(Shared::new)
        .system(member)
        .nemesis(10 * S..160 * S, Platform::run)
        .then_quiet(S)
        .finally("the audit has ended", |node| node.shared::<Shared>().with(|world| world.is_audited))
}

#[test]
fn an_acknowledged_write_is_in_its_callers_database() {
    simulation().seeds(0..6).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

/// A replica of a copy takes a server's name while the caller shuts down.
#[test]
fn a_seed_that_has_misplaced_a_write_keeps_it() {
    simulation().seeds([2_701_020_048]).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn planted_requests_to_another_database_are_found() {
    for bug in [Bug::TrustsStrangers, Bug::CallsAnySide] {
        let _planted = bug.plant();
        let mut failures = (0..6).filter_map(|seed| simulation().seeds([seed]).try_run().err());
        assert!(failures.any(|failure| failure.to_string().contains(MISPLACED)), "{bug:?} was not found");
    }
}
