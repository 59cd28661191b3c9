//! A key-value store that Raft replicates.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use cluster_manager::{Authority, Channel, Cluster};
use cluster_raft::openraft::ReadPolicy;
use cluster_raft::{RaftBuilder, RaftId, RaftNode};
use raft_kv::change::{Batch, Change, LogTypes, Nothing, Ticket, Write};
use raft_kv::store::{Machine, Store};

type Failure = Box<dyn std::error::Error + Send + Sync>;

struct Node {
    cluster: Cluster,
    raft: RaftNode<LogTypes, Machine>, // openraft's own handle, with a few additions
    machine: Machine,                  // the keys and values
}

async fn start(name: &str, dir: &Path, authority: &Authority) -> Result<Node, Failure> {
    let cluster = Cluster::local(name, authority).start().await?;
    let (log, machine) = Store::open(&dir.join(name))?.halves();
    let group = RaftBuilder::new(&cluster, Channel(20));
    let receiving = machine.clone(); // makes room for a snapshot from another node
    let raft = group.start(log, machine.clone(), move || receiving.room()).await?;
    Ok(Node { cluster, raft, machine })
}

/// Waits until one of the nodes is the confirmed leader.
async fn leader(nodes: &[Node]) -> usize {
    loop {
        for (at, node) in nodes.iter().enumerate() {
            if node.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok() {
                return at;
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let dir = std::env::temp_dir().join(format!("guide-raft-{}", std::process::id()));
    let authority = Cluster::local_authority("demo")?;
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(start(name, &dir, &authority).await?);
    }
    for node in &nodes[1..] {
        node.cluster.join([nodes[0].cluster.local_addr()]).await?;
    }
    nodes[0].cluster.wait_for(3).await;

    // Once in the life of the group: make these three the voters.
    let voters: BTreeMap<RaftId, Nothing> = nodes.iter().map(|node| (node.raft.id(), Nothing::new())).collect();
    nodes[0].raft.initialize(voters).await?;

    // What the leader has acknowledged is on the disks of at least two.
    let first = leader(&nodes).await;
    let change = Change::Put("colour".into(), "blue".into());
    let batch = Batch(vec![Write { ticket: Ticket::default(), change }]);
    nodes[first].raft.client_write(batch).await?;

    let gone = nodes.remove(first);
    gone.cluster.shutdown(Duration::from_secs(5)).await; // hands the lead to another voter

    let next = leader(&nodes).await;
    let colour = nodes[next].machine.value("colour".into()).await?;
    assert_eq!(colour.as_deref(), Some(&b"blue"[..]));

    for node in nodes {
        node.cluster.shutdown(Duration::from_secs(5)).await;
    }
    let _ = std::fs::remove_dir_all(&dir);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
