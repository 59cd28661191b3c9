//! What runs on each simulated machine, and what lies outside them: the database, the settings and the history.

use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use cluster_manager::types::seed::Draws;
use cluster_manager::{Cluster, Roster};
use cluster_shards::{Bug, Shards};
use cluster_testkit::SimNode;
use cluster_testkit::world::name_of;
use counter::Counters;
use counter::store::{Counts, Database, Store};
use tokio::time::{Instant, sleep};

use crate::history::History;

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(crate) const S: Duration = Duration::from_secs(1);
pub(crate) const NODES: usize = 6;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const CALLS_PER_SECOND: u32 = 4;
const SHARDS: u32 = 12;
const KEYS: u64 = 16;

#[derive(Default)]
pub(crate) struct World {
    pub(crate) history: History,
    database: Database,
    /// Writes that are still on their way, although their senders have given up.
    delayed: Vec<(Instant, Write)>,
    pub(crate) is_database_flaky: bool,
    pub(crate) is_under_load: bool,
    pub(crate) has_recovered: bool,
    pub(crate) voters: [usize; 3],
    /// The nodes that have the roster in their settings: all that vote or once did.
    pub(crate) with_roster: BTreeSet<usize>,
    /// Which state file each node starts with. A new number loses the file, and an earlier one restores a backup.
    pub(crate) state_files: [u64; NODES],
}

struct Write {
    shard: u32,
    token: u64,
    key: String,
    value: u64,
}

impl World {
    pub(crate) fn new() -> Mutex<Self> {
        Mutex::new(Self { voters: [0, 1, 2], with_roster: [0, 1, 2].into(), ..Self::default() })
    }

    pub(crate) fn roster(&self) -> Roster {
        Roster::new(self.voters.map(name_of)).unwrap()
    }

    fn apply(&mut self, write: &Write) -> io::Result<()> {
        let former = self.database.write(write.shard, write.token, &write.key, write.value)?;
        self.history.written.insert(write.value.wrapping_sub(former));
        Ok(())
    }

    fn deliver_delayed(&mut self) {
        for (_, write) in Vec::from_iter(self.delayed.extract_if(.., |(due, _)| *due <= Instant::now())) {
            // No one waits for the answer.
            let _ = self.apply(&write);
        }
    }
}

pub(crate) fn with<T>(node: &SimNode, access: impl FnOnce(&mut World) -> T) -> T {
    access(&mut node.shared::<Mutex<World>>().lock().unwrap())
}

/// Partitions do not cut it, so a former owner can always try to write.
struct Connection {
    node: SimNode,
    draws: Mutex<Draws>,
}

impl Connection {
    fn below(&self, bound: u64) -> u64 {
        self.draws.lock().unwrap().below(bound)
    }

    /// The process can be paused or killed before the access and after it.
    async fn round_trip<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        sleep(Duration::from_millis(self.below(40))).await;
        with(&self.node, World::deliver_delayed);
        let answer = with(&self.node, access);
        sleep(Duration::from_millis(self.below(40))).await;
        answer
    }
}

impl Store for Connection {
    async fn fence(&self, shard: u32, token: u64) -> io::Result<()> {
        self.round_trip(|world| world.database.fence(shard, token)).await
    }

    async fn read(&self, shard: u32) -> io::Result<Counts> {
        self.round_trip(|world| Ok(world.database.read(shard))).await
    }

    async fn write(&self, shard: u32, token: u64, key: &str, value: u64) -> io::Result<()> {
        let write = Write { shard, token, key: key.to_owned(), value };
        let access = |world: &mut World| {
            if world.is_database_flaky && self.below(5) == 0 {
                world.delayed.push((Instant::now() + Duration::from_millis(1 << self.below(13)), write));
                return Err(io::ErrorKind::TimedOut.into());
            }
            world.apply(&write)
        };
        self.round_trip(access).await
    }
}

/// Starts a node with the settings and the state file that the operator has given it.
pub(crate) async fn start(node: &SimNode) -> Result<Cluster, Failure> {
    let builder = with(node, |world| {
        let roster = world.with_roster.contains(&node.index()).then(|| world.roster());
        let state = format!("state-{}.json", world.state_files[node.index()]);
        node.builder().state(state).configure(|config| config.roster = roster)
    });
    Ok(node.start(builder).await?)
}

/// Every node serves, and calls at a fixed rate.
pub(crate) async fn member(node: SimNode, bug: Option<Bug>) -> Result<(), Failure> {
    let cluster = start(&node).await?;
    let counters = Shards::new(&cluster, "counters", SHARDS)?;
    bug.into_iter().for_each(|bug| counters.plant(bug));
    counters.serve(Counters(Connection { node: node.clone(), draws: node.rng("database").into() }), 1)?;
    node.expose(counters.clone());
    let mut draws = node.rng("calls");
    loop {
        sleep(S / CALLS_PER_SECOND).await;
        if with(&node, |world| world.is_under_load) {
            let key = draws.below(KEYS).to_string();
            let (number, add) = with(&node, |world| world.history.begin(key.clone(), draws.below(2) == 0));
            let counters = counters.clone();
            let caller = node.clone();
            node.spawn(async move {
                let outcome = counters.ask(key, add, TIMEOUT).await.map_err(|error| (error.fate(), error.to_string()));
                with(&caller, |world| world.history.end(number, outcome));
            });
        }
    }
}
