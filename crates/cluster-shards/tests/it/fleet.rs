//! Three voters and some members that count requests for each shard, in memory only.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::health::Health;
use cluster_manager::{Channel, ClusterConfig, HandlerError, Roster, TypedRequest};
use cluster_shards::{Service, Shard, ShardError, Shards};
use cluster_testkit::internal::name_of;
use cluster_testkit::{StackConfig, StackWorld};
use serde::{Deserialize, Serialize};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const S: Duration = Duration::from_secs(1);
pub(crate) const P: Duration = Duration::from_millis(6_300);
pub(crate) const COUNT: u32 = 32;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Ask {
    Count,
    /// Counts once before a second's wait and once after it.
    Slow,
    Reject,
    Fail,
    Hang,
}

impl TypedRequest for Ask {
    const CHANNEL: Channel = Channel(100);
    type Reply = u64;
}

#[derive(Debug, Default)]
pub(crate) struct Script {
    /// How the loads of some shards end.
    pub(crate) loads: BTreeMap<u32, Ask>,
    /// The member on which every load fails.
    pub(crate) broken: Option<usize>,
    pub(crate) save_takes: Duration,
    /// Every ownership so far, with the number of shards that its member counts.
    pub(crate) owners: Vec<(u32, Shard)>,
    pub(crate) had_two_owners: bool,
}

struct Counter {
    node: usize,
    count: u32,
    script: Arc<Mutex<Script>>,
}

async fn act(ask: Ask) -> Result<(), HandlerError> {
    match ask {
        Ask::Count | Ask::Slow => Ok(()),
        Ask::Reject => Err(HandlerError::rejected("not today")),
        Ask::Fail => Err(HandlerError::failed("the store is down")),
        Ask::Hang => std::future::pending().await,
    }
}

impl Service for Counter {
    type Request = Ask;
    type State = u64;
    const TIMEOUT: Duration = Duration::from_secs(5);

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<u64, HandlerError> {
        let end = {
            let script = &mut *self.script.lock().unwrap();
            let mut rivals =
                script.owners.iter().filter(|(count, other)| *count != self.count || other.index() == shard.index());
            script.had_two_owners |= rivals.any(|(_, other)| other.term().is_valid() || other.token() >= shard.token());
            script.owners.push((self.count, shard.clone()));
            script.loads.get(&shard.index()).copied().or((script.broken == Some(self.node)).then_some(Ask::Fail))
        };
        act(end.unwrap_or(Ask::Count)).await?;
        Ok(passed.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap())))
    }

    async fn handle(&self, _: &Shard, count: &mut u64, ask: Ask) -> Result<u64, HandlerError> {
        act(ask).await?;
        *count += 1;
        if matches!(ask, Ask::Slow) {
            tokio::time::sleep(S).await;
            *count += 1;
        }
        Ok(*count)
    }

    async fn save(&self, _: &Shard, count: u64) -> Result<Option<Vec<u8>>, HandlerError> {
        let takes = self.script.lock().unwrap().save_takes;
        tokio::time::sleep(takes).await;
        Ok(Some(count.to_le_bytes().into()))
    }
}

pub(crate) struct Fleet {
    pub(crate) world: StackWorld,
    pub(crate) script: Arc<Mutex<Script>>,
    /// On the first voter, which serves nothing.
    pub(crate) caller: Shards<Ask>,
}

impl Fleet {
    /// The servers are the nodes from 3 on.
    pub(crate) fn new(servers: usize, trust_kernel: bool) -> Self {
        let configure = move |i: usize, config: &mut ClusterConfig| {
            config.roster = (i < 3).then(|| Roster::new((0..3).map(name_of)).unwrap());
            config.trust_kernel = trust_kernel;
        };
        let config = StackConfig { configure_one: Some(Arc::new(configure)), lifelines: true, ..Default::default() };
        let mut world = StackWorld::new(config, 1);
        world.start_cluster(3);
        let cluster = world.cluster(0).clone();
        let caller = world.block_on(async { Shards::new(&cluster, "counts", COUNT) }).unwrap();
        let mut fleet = Self { world, script: Arc::default(), caller };
        (3..3 + servers).for_each(|i| drop(fleet.start(i, COUNT)));
        fleet.world.run_for(P + 2 * S);
        fleet
    }

    /// With servers whose shards hang when their application is blocked.
    pub(crate) fn blockable(servers: usize) -> Self {
        let mut fleet = Self::new(0, false);
        fleet.world.run_handlers_in_application();
        (3..3 + servers).for_each(|i| drop(fleet.start(i, COUNT)));
        fleet.world.run_for(2 * S);
        fleet
    }

    pub(crate) fn start(&mut self, i: usize, count: u32) -> Shards<Ask> {
        self.world.start(i, &[0]);
        self.serve(i, count)
    }

    pub(crate) fn serve(&mut self, i: usize, count: u32) -> Shards<Ask> {
        let cluster = self.world.cluster(i).clone();
        let service = Counter { node: i, count, script: Arc::clone(&self.script) };
        self.world.block_on(async {
            let shards = Shards::new(&cluster, "counts", count).unwrap();
            shards.serve(service, 1).unwrap();
            shards
        })
    }

    /// A key of each shard, in order.
    pub(crate) fn keys(&self) -> Vec<String> {
        let keys = (0..1_000).map(|n| (self.caller.shard_of(n.to_string()), n.to_string()));
        BTreeMap::from_iter(keys).into_values().collect()
    }

    pub(crate) fn key_at(&self, i: usize) -> String {
        self.keys().into_iter().find(|key| self.caller.owner(key) == Some(name_of(i))).expect("it has a shard")
    }

    pub(crate) fn ask(&mut self, key: &str, ask: Ask, timeout: Duration) -> Result<u64, ShardError> {
        self.world.block_on(self.caller.ask(key, ask, timeout))
    }

    /// How long it takes until a key is served.
    pub(crate) fn outage(&mut self, key: &str) -> Duration {
        let began = self.world.now();
        assert!((0..100).any(|_| self.ask(key, Ask::Count, S / 2).is_ok()), "{}", self.health());
        self.world.now().since(began)
    }

    pub(crate) fn health(&mut self) -> Health {
        self.health_at(0)
    }

    pub(crate) fn health_at(&mut self, i: usize) -> Health {
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(cluster.health())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || !self.script.lock().unwrap().had_two_owners);
    }
}
