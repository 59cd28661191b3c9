//! Groups of real nodes over loopback, and over slow networks in the simulated world.

// These compile openraft 0.9 for types of their own, which takes long and is the same in both packages.
#[cfg(not(openraft_stable))]
mod contracts;
#[cfg(not(openraft_stable))]
mod group;
#[cfg(not(openraft_stable))]
mod memory;
mod slow;
mod snapshots;
mod v0_10;

use std::time::Duration;

use cluster_manager::{Authority, Cluster, ClusterConfig};
use cluster_raft::RaftBuilder;
use outside_tools::wait::{self, ensure};
use raft_kv::change::{Batch, Change, Ticket, Write};
use raft_kv::node::Node;
use raft_kv::store::Store;

/// Time limit for anything that should happen at once, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A low limit, so that tests with longer messages are fast.
const MESSAGE_LEN_MAX: usize = 2_000_000;

const LOOK: Duration = Duration::from_millis(10);

fn put(key: &str, value: impl Into<bytes::Bytes>) -> Batch {
    Batch(vec![Write { ticket: Ticket::default(), change: Change::Put(key.to_owned(), value.into()) }])
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    wait::until(TIMEOUT, LOOK, async || ensure(holds().await, what)).await;
}

type Settings = fn(RaftBuilder) -> RaftBuilder;

/// For a test that writes at the founder. Its nodes share a thread, which a busy machine can hold up for longer than the
/// election timeout; the others would then be right to elect another leader.
#[cfg(not(openraft_stable))]
fn founder_stays(builder: RaftBuilder) -> RaftBuilder {
    builder.config(openraft::Config { enable_elect: false, ..cluster_raft::config() })
}

async fn start(name: &str, authority: &Authority, seed: Option<&Cluster>, settings: Settings) -> (Cluster, Node) {
    let short = |config: &mut ClusterConfig| config.peers.message_len_max = MESSAGE_LEN_MAX;
    let cluster = Cluster::local(name, authority).configure(short).start().await.expect("it starts");
    if let Some(seed) = seed {
        cluster.join([seed.local_addr()]).await.expect("it joins");
    }
    let store = Store::over(redb::backends::InMemoryBackend::new()).expect("a store");
    let node = Node::start_as(&cluster, &store, settings).await.expect("it takes part");
    (cluster, node)
}

/// Starts the nodes of one group. The first node founds the group alone, and leads it.
async fn group(names: &[&str], settings: Settings) -> Vec<(Cluster, Node)> {
    let authority = Cluster::local_authority("test").expect("an authority");
    let mut nodes: Vec<(Cluster, Node)> = Vec::new();
    for name in names {
        let node = start(name, &authority, nodes.first().map(|(cluster, _node)| cluster), settings).await;
        nodes.push(node);
    }
    let (first, node) = &nodes[0];
    node.found(std::slice::from_ref(first.node())).await.expect("founded");
    until("it leads itself", async || node.raft().current_leader().await.is_some()).await;
    nodes
}

async fn stop(nodes: Vec<(Cluster, Node)>) {
    for (cluster, _node) in nodes {
        let report = cluster.shutdown(TIMEOUT).await;
        assert!(report.is_clean(), "{}:\n{report}", cluster.node());
    }
}
