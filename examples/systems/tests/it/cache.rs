//! Values are always correct, and once the faults are over, each is stored at the member that all nodes consider its
//! owner.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cluster_manager::NodeId;
use cluster_testkit::{SimNode, Simulation};
use outside_tools::sized;
use systems::Failure;
use systems::cache::Cache;

use crate::S;

const KEYS: u64 = 40;

async fn look_up(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    let cache = Cache::start(cluster, Arc::new(|key: &str| format!("<{key}>")))?;
    node.expose(cache.clone());
    let mut keys = node.rng("keys");
    loop {
        let key = keys.below(KEYS).to_string();
        let value = cache.get(&key).await;
        if value != format!("<{key}>") {
            return Err(format!("{key} has the value {value}").into());
        }
        node.sleep(S / 10).await;
    }
}

/// Whether a node stores only keys that it considers its own.
fn keeps_its_own(node: &SimNode) -> bool {
    let Some(cache) = node.exposed::<Cache>() else { return false };
    let placement = node.cluster().placement(|_| 1);
    !cache.kept().is_empty() && cache.kept().iter().all(|key| placement.owner(key) == Some(node.name()))
}

/// Which values were computed, by which node, and in which of its lives.
#[derive(Default)]
struct Made(Mutex<BTreeSet<(String, NodeId, u64)>>);

/// Fills the cache, and records which node computes what.
async fn fill(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    let (made, maker) = (node.shared::<Made>(), (node.name().clone(), node.boot()));
    let make = move |key: &str| {
        made.0.lock().expect("no panic").insert((key.to_owned(), maker.0.clone(), maker.1));
        format!("<{key}>")
    };
    let cache = Cache::start(cluster, Arc::new(make))?;
    node.expose(cache.clone());
    // Requests stop before the fourth node returns, so all that it stores then was handed over to it.
    for _ in 0..35 * u64::from(node.boot() == 1) {
        for key in 0..KEYS {
            cache.get(&key.to_string()).await;
        }
        node.sleep(S).await;
    }
    std::future::pending().await
}

/// How many of a node's values it has not computed itself.
fn given_to(node: &SimNode) -> usize {
    let made = node.shared::<Made>();
    let made = made.0.lock().expect("no panic");
    let has_made = |key: &String| made.contains(&(key.clone(), node.name().clone(), node.boot()));
    node.exposed::<Cache>().map_or(0, |cache| cache.kept().iter().filter(|key| !has_made(key)).count())
}

#[test]
fn a_restarted_node_gets_its_values_from_the_nodes_that_kept_them() {
    Simulation::new(4)
        .named("sharded cache with one who comes back")
        .sharing(Made::default)
        .system(fill)
        .restart(20 * S..40 * S, 3)
        .then_quiet(30 * S)
        .at_the_end("what moves is not made again", |end| {
            match end.nodes().iter().find(|node| node.boot() > 1).map(given_to) {
                Some(3..) => Ok(()),
                few => Err(format!("it was given {few:?} of {KEYS} values")),
            }
        })
        .seeds(0..sized(1, 4))
        .run();
}

#[test]
fn values_are_correct_and_move_to_their_owners() {
    Simulation::new(5)
        .named("sharded cache")
        .system(look_up)
        .swarm(5 * S..40 * S)
        .then_quiet(40 * S)
        .finally("each keeps its own", keeps_its_own)
        .seeds(0..sized(1, 8))
        .run();
}
