//! What runs on each simulated machine, and the database that all of them write to.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use campaign_support::history::History;
use campaign_support::world::{CALLS_PER_SECOND, Failure, S, TIMEOUT, World, start, with};
use cluster_manager::types::Rng;
use cluster_shards::Shards;
use cluster_testkit::SimNode;
use counter::store::{Counts, Database, Store};
use counter::{Add, Counters};
use tokio::time::{Instant, sleep};

const SHARDS: u32 = 12;
const KEYS: u64 = 16;

/// The database, which lies outside the machines.
#[derive(Default)]
pub(super) struct Server {
    database: Database,
    /// Writes that are still on their way, although their senders have given up.
    delayed: Vec<(Instant, Write)>,
}

struct Write {
    shard: u32,
    token: u64,
    key: String,
    value: u64,
}

impl Server {
    fn apply(&mut self, write: &Write, history: &mut History) -> io::Result<()> {
        let former = self.database.write(write.shard, write.token, &write.key, write.value)?;
        history.written.insert(write.value.wrapping_sub(former));
        Ok(())
    }

    fn deliver_delayed(&mut self, history: &mut History) {
        for (_, write) in Vec::from_iter(self.delayed.extract_if(.., |(due, _)| *due <= Instant::now())) {
            // No one waits for the answer.
            let _ = self.apply(&write, history);
        }
    }
}

/// Partitions do not cut it, so a former owner can always try to write.
struct Connection {
    node: SimNode,
    draws: Mutex<Rng>,
}

impl Connection {
    fn below(&self, bound: u64) -> u64 {
        self.draws.lock().unwrap().below(bound)
    }

    /// The process can be paused or killed before the access and after it.
    async fn round_trip<T>(&self, access: impl FnOnce(&mut Server, &mut World) -> T) -> T {
        sleep(Duration::from_millis(self.below(40))).await;
        let server = self.node.shared::<Mutex<Server>>();
        let answer = with(&self.node, |world| {
            let mut server = server.lock().unwrap();
            server.deliver_delayed(&mut world.history);
            access(&mut server, world)
        });
        sleep(Duration::from_millis(self.below(40))).await;
        answer
    }
}

impl Store for Connection {
    async fn fence(&self, shard: u32, token: u64) -> io::Result<()> {
        self.round_trip(|server, _| server.database.fence(shard, token)).await
    }

    async fn read(&self, shard: u32) -> io::Result<Counts> {
        self.round_trip(|server, _| Ok(server.database.read(shard))).await
    }

    async fn write(&self, shard: u32, token: u64, key: &str, value: u64) -> io::Result<()> {
        let write = Write { shard, token, key: key.to_owned(), value };
        let access = |server: &mut Server, world: &mut World| {
            if world.is_database_flaky && self.below(5) == 0 {
                server.delayed.push((Instant::now() + Duration::from_millis(1 << self.below(13)), write));
                return Err(io::ErrorKind::TimedOut.into());
            }
            server.apply(&write, &mut world.history)
        };
        self.round_trip(access).await
    }
}

pub(super) fn set_weight(node: &SimNode, weight: u32) {
    if let Some(counters) = node.exposed::<Shards<Add>>() {
        counters.set_weight(weight);
    }
}

/// Every node serves, and calls at a fixed rate.
pub(super) async fn member(node: SimNode) -> Result<(), Failure> {
    let cluster = start(&node).await?;
    let counters = Shards::new(&cluster, "counters", SHARDS)?;
    counters.serve(Counters(Connection { node: node.clone(), draws: node.rng("database").into() }), 1)?;
    node.expose(counters.clone());
    let mut draws = node.rng("calls");
    loop {
        sleep(S / CALLS_PER_SECOND).await;
        if with(&node, |world| world.is_under_load) {
            let key = draws.below(KEYS).to_string();
            let (number, add) = with(&node, |world| world.history.begin(key.clone(), draws.below(2) == 0));
            let add = Add { key: add.key, amount: add.amount };
            let counters = counters.clone();
            let caller = node.clone();
            node.spawn(async move {
                let outcome = counters.ask(key, add, TIMEOUT).await.map_err(|error| (error.fate(), error.to_string()));
                with(&caller, |world| world.history.end(number, outcome));
            });
        }
    }
}
