//! What shards cost in a large simulated cluster. `docs/performance.md` has the command and the figures.

use std::sync::Arc;

use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, Entity, Settings, Turn};
use cluster_manager::shards::ShardGroup;
use cluster_manager::{Channel, ClusterConfig, HandlerError, Roster};
use cluster_shards::{Service, Shard, Shards};
use cluster_testkit::world::name_of;
use cluster_testkit::{SimStore, StackConfig, StackWorld};
use counter::Add;

use crate::world::S;

struct Stateless;

impl Service for Stateless {
    type Request = Add;
    type State = ();

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn handle(&self, _: &Shard, (): &mut (), add: Add) -> Result<u64, HandlerError> {
        Ok(add.amount)
    }
}

/// Lets all members begin to serve at once. Returns the seconds until the shards have settled, and the bytes that each
/// member then sends in an idle second.
fn settle_and_idle(members: usize, shards: u32) -> (u32, u64) {
    let configure = |i: usize, config: &mut ClusterConfig| {
        config.roster = (i < 3).then(|| Roster::new((0..3).map(name_of)).unwrap());
    };
    let mut world = StackWorld::new(StackConfig { configure_one: Some(Arc::new(configure)), ..Default::default() }, 1);
    world.start_cluster(members);
    world.run_for(20 * S);
    assert!(world.is_converged());
    for i in 3..members {
        let cluster = world.cluster(i).clone();
        world.block_on(async { Shards::new(&cluster, "counters", shards)?.serve(Stateless, 1) }).unwrap();
    }
    let voter = world.cluster(0).clone();
    let mut before = Vec::new();
    let settled = (0..120).find(|_| {
        world.run_for(S);
        let groups = world.block_on(voter.health()).shards;
        let is_whole = groups.first().is_some_and(|group| group.unowned == 0 && group.members.len() == members - 3);
        std::mem::replace(&mut before, groups) == before && is_whole
    });
    world.run_for(20 * S);
    let sent = world.packets().sent_bytes;
    world.run_for(20 * S);
    assert!(world.block_on(voter.health()).shards == before, "shards moved in an idle cluster");
    (settled.expect("the shards settle"), (world.packets().sent_bytes - sent) / 20 / members as u64)
}

struct Nothing;

impl Entity for Nothing {
    const CHANNEL: Channel = Channel(100);
    type State = ();
    type Request = ();
    type Reply = ();

    async fn handle(&self, _: &mut Turn<Self>, (): &mut (), (): ()) -> Result<(), HandlerError> {
        Ok(())
    }
}

/// Starts replicas all at once. Returns the seconds until the shards have settled, the heartbeats that each node then sends in a
/// second, and the rows that each of those reads.
fn coordinate(members: usize, shards: u32) -> (u32, f64, f64) {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    let store = SimStore::new(Tables::default(), S / 500, 64);
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    for i in 0..members {
        world.start(i, &[]);
        let (cluster, pool, settings) = (world.cluster(i).clone(), Arc::new(store.pool(4)), settings.clone());
        world.spawn_on(i, async move {
            Durable::new(&cluster, "nothing", shards).unwrap().serve(Nothing, pool, settings).await.unwrap();
        });
    }
    let first = world.cluster(0).clone();
    let mut before = Vec::new();
    let settled = (0..120).find(|_| {
        world.run_for(S);
        let groups = world.block_on(first.health()).shards;
        let serving = |group: &ShardGroup| group.members.iter().filter(|member| member.weight > 0).count();
        let is_whole = groups.first().is_some_and(|group| group.unowned == 0 && serving(group) == members);
        std::mem::replace(&mut before, groups) == before && is_whole
    });
    world.run_for(10 * S);
    let (before, (heartbeats, rows)) = (world.block_on(first.health()).shards, store.inspect(Tables::heartbeats));
    world.run_for(10 * S);
    assert!(world.block_on(first.health()).shards == before, "shards moved in an idle cluster");
    let (all_heartbeats, all_rows) = store.inspect(Tables::heartbeats);
    let heartbeats = (all_heartbeats - heartbeats) as f64;
    (settled.expect("the shards settle"), heartbeats / 10.0 / members as f64, (all_rows - rows) as f64 / heartbeats)
}

#[test]
fn coordination_at_rest_does_not_grow_with_the_cluster() {
    let [(_, _, few), (_, per_second, many)] =
        [(10, 64), (20, 256)].map(|(members, shards)| coordinate(members, shards));
    assert!(per_second <= 2.0 && many <= few, "{per_second} heartbeats a second, which read {few} and {many} rows");
}

#[test]
#[ignore = "a benchmark"]
#[expect(clippy::print_stdout, reason = "the figures in docs/performance.md")]
fn coordination_of_a_hundred_replicas() {
    let (settled, per_second, rows) = coordinate(100, 1_024);
    println!(
        "settled after {settled} s; each node sends {per_second:.2} heartbeats a second, which read {rows:.1} rows"
    );
}

#[test]
fn idle_traffic_does_not_grow_with_the_shards() {
    let [(_, few), (_, many)] = [100, 1_000].map(|shards| settle_and_idle(8, shards));
    assert!(many * 100 <= few * 105, "{few} B/s and {many} B/s");
}

#[test]
#[ignore = "a benchmark"]
#[expect(clippy::print_stdout, reason = "the figures in docs/performance.md")]
fn at_full_size() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (settled, idle) = settle_and_idle(setting("MEMBERS", 300) as usize, setting("SHARDS", 16_384));
    println!("settled after {settled} s; each idle member sends {idle} B/s");
}
