//! What the store costs as the arbiter of many replicas. `docs/dev/benchmarks.md` has the command and the
//! figures.

use std::sync::Arc;

use campaign_support::world::S;
use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, Entity, Settings, Turn};
use cluster_manager::shards::ShardGroup;
use cluster_manager::{Channel, HandlerError};
use cluster_testkit::{SimStore, StackConfig, StackWorld};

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
#[expect(clippy::print_stdout, reason = "the figures in docs/dev/benchmarks.md")]
fn coordination_of_a_hundred_replicas() {
    let (settled, per_second, rows) = coordinate(100, 1_024);
    println!(
        "settled after {settled} s; each node sends {per_second:.2} heartbeats a second, which read {rows:.1} rows"
    );
}
