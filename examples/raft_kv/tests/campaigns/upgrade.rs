//! Nodes on openraft 0.9 and 0.10 in one store. Each node changes its version whenever it starts, and keeps its disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_raft::{openraft, v0_10};
use cluster_testkit::{SimNode, Simulation};
use raft_kv::Failure;
use raft_kv::consensus::Consensus;
use raft_kv::node::{Node, NodeOn, Replica};

use crate::disk::{Syncs, store_of};
use crate::linearizable::{Planted, used};

const S: Duration = Duration::from_secs(1);

/// So often that a node that was away needs a snapshot.
const SNAPSHOT_EVERY: u64 = 20;

/// One bit for each node: whether it next starts on 0.10.
struct Versions(AtomicU64);

async fn until_it_fails<R: Consensus>(node: &SimNode, serving: NodeOn<R>) -> Failure {
    let why = match serving.found(&node.names()).await {
        Ok(()) => serving.failed().await.into(),
        Err(why) => why,
    };
    serving.stop().await;
    why
}

async fn serve_once(node: &SimNode, cluster: &Cluster) -> Result<Failure, Failure> {
    let (store, bit) = (store_of(node, Syncs::Kept).await?, 1 << node.index());
    if node.shared::<Versions>().0.fetch_xor(bit, Ordering::Relaxed) & bit == 0 {
        let snapshot_policy = openraft::SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY);
        let config = openraft::Config { snapshot_policy, max_in_snapshot_log_to_keep: 2, ..cluster_raft::config() };
        Ok(until_it_fails(node, Node::start_as(cluster, &store, |group| group.config(config)).await?).await)
    } else {
        let snapshot_policy = v0_10::openraft::SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY);
        let config = v0_10::openraft::Config { snapshot_policy, max_in_snapshot_log_to_keep: 2, ..v0_10::config() };
        Ok(until_it_fails(node, Replica::start_as(cluster, &store, |group| group.config(config)).await?).await)
    }
}

async fn serve(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    loop {
        let (Ok(why) | Err(why)) = serve_once(&node, &cluster).await;
        node.note(&format!("the store has failed: {why}"));
        node.sleep(S).await;
    }
}

fn world(nodes: usize, new_at_first: u64) -> Simulation {
    Simulation::new(nodes).sharing(move || Versions(new_at_first.into())).system(serve)
}

#[test]
fn it_is_one_store_through_an_upgrade_and_back() {
    let mut world = world(3, 0);
    for (turn, node) in (1..).zip([0, 1, 2, 0, 1, 2]) {
        world = world.restart(4 * turn * S..(4 * turn + 2) * S, node);
    }
    used(world.then_quiet(10 * S), Planted::Nothing, 30 * S).named("raft_kv upgraded").seeds(0..1).run();
}

#[test]
fn it_is_one_store_in_two_versions_whatever_happens() {
    let world = world(5, 0b10101).swarm(5 * S..35 * S).then_quiet(20 * S);
    used(world, Planted::Nothing, 50 * S).named("raft_kv in two versions").seeds(0..1).run();
}
