//! A system built on the cluster and tested in the simulator: a counter that every node can increment, even while it is
//! cut off.
//!
//! Each node keeps a count per node and regularly sends all counts to the others, which keep the larger value of each:
//! a grow-only counter (Shapiro et al., "A comprehensive study of Convergent and Commutative Replicated Data Types",
//! 2011). Membership is not consensus, and this system needs none. A node stores its own count on disk. After a crash
//! it must not start from zero, because the others would ignore smaller numbers.
//!
//! Runs fifty worlds with different faults. In the end, all nodes must agree and no increment may be lost.
//! `cargo run --release -p cluster-testkit --example replicated_counter`

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_manager::Context;
use cluster_manager::{Channel, Message, Router, TypedMessage};
use cluster_testkit::{DiskFile, SimNode, Simulation};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};

const RAISES: u64 = 20;
const S: Duration = Duration::from_secs(1);

/// The known counts of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Counts(BTreeMap<String, u64>);

impl TypedMessage for Counts {
    const CHANNEL: Channel = Channel(1);
}

/// One node's replica. Cheap to clone; clones share the counts.
#[derive(Debug, Clone, Default)]
struct Replica(Arc<Mutex<Counts>>);

impl Replica {
    fn with<T>(&self, look: impl FnOnce(&mut Counts) -> T) -> T {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn merge(&self, other: Counts) {
        self.with(|own| {
            for (node, count) in other.0 {
                let known = own.0.entry(node).or_default();
                *known = count.max(*known);
            }
        });
    }

    fn total(&self) -> u64 {
        self.with(|counts| counts.0.values().sum())
    }
}

/// Increments this node's own count, first on disk.
async fn raise(own: &DiskFile, replica: &Replica, node: &str) -> std::io::Result<bool> {
    let raised = replica.with(|counts| counts.0.get(node).copied().unwrap_or_default()) + 1;
    if raised > RAISES {
        return Ok(false);
    }
    own.write_at(0, &raised.to_le_bytes()).await?;
    own.sync().await?;
    replica.with(|counts| counts.0.insert(node.to_owned(), raised));
    Ok(true)
}

/// The program on each machine, started at each boot.
async fn counter(node: SimNode) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (replica, name) = (Replica::default(), node.name().to_string());
    let own = loop {
        match node.disk().open("own").await {
            Ok(file) => break file,
            // A full disk will have room again later.
            Err(_) => node.sleep(S).await,
        }
    };
    if let Some(counted) = own.read().await?.first_chunk() {
        replica.merge(Counts([(name.clone(), u64::from_le_bytes(*counted))].into()));
    }
    node.expose(replica.clone());
    let told = replica.clone();
    let merge = move |_from: Context, counts: Counts| {
        told.merge(counts);
        async { Ok(()) }
    };
    let cluster = node.start(node.builder().router(Router::builder().on(merge).build()?)).await?;
    loop {
        // If the disk is full or slow, the next round tries again.
        let _ = raise(&own, &replica, &name).await;
        // Nodes that are cut off miss nothing: the next message contains all counts again.
        let counts = replica.with(|counts| counts.clone());
        cluster.send_to(|_| true, Message::of(&counts)?.with_time_to_live(S)).count().await;
        node.sleep(S).await;
    }
}

fn main() {
    let all = 5 * RAISES;
    let total = |node: &SimNode| node.exposed::<Replica>().map_or(0, |replica| replica.total());
    Simulation::new(5)
        .named("replicated_counter")
        .system(counter)
        .swarm(3 * S..40 * S)
        .then_quiet(60 * S)
        .invariant("no total exceeds the sum of all increments", move |nodes| {
            nodes.iter().all(|node| total(node) <= all)
        })
        .finally("every node has counted every increment", move |node| total(node) == all)
        .seeds(0..50)
        .run();
}
