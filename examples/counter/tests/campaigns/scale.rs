//! What shards cost in a large simulated cluster. `docs/dev/benchmarks.md` has the command and the figures.

use std::sync::Arc;

use campaign_support::world::S;
use cluster_manager::{ClusterConfig, HandlerError, Roster};
use cluster_shards::{Service, Shard, Shards};
use cluster_testkit::internal::name_of;
use cluster_testkit::{StackConfig, StackWorld};
use counter::Add;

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

#[test]
fn idle_traffic_does_not_grow_with_the_shards() {
    let [(_, few), (_, many)] = [100, 1_000].map(|shards| settle_and_idle(8, shards));
    assert!(many * 100 <= few * 105, "{few} B/s and {many} B/s");
}

#[test]
#[ignore = "a benchmark"]
#[expect(clippy::print_stdout, reason = "the figures in docs/dev/benchmarks.md")]
fn at_full_size() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (settled, idle) = settle_and_idle(setting("MEMBERS", 300) as usize, setting("SHARDS", 16_384));
    println!("settled after {settled} s; each idle member sends {idle} B/s");
}
