//! Groups on openraft 0.10, and groups whose members differ in their version. All use the types of `raft_kv`, whose
//! library has openraft compiled for them.

mod elections;
mod mixed;
mod pipeline;
#[cfg(all(openraft_stable, unix))]
mod upgrade;

use cluster_manager::{Authority, Cluster, ClusterConfig};
use cluster_raft::RaftId;
use cluster_raft::v0_10::openraft::Config;
use cluster_raft::v0_10::{RaftBuilder, config};
use raft_kv::change::{Change, Ticket, Write};
use raft_kv::consensus::Consensus;
use raft_kv::node::{NodeOn, Replica};
use raft_kv::protocol::{Asked, Operation};
use raft_kv::store::Store;

use crate::{MESSAGE_LEN_MAX, until};

type Settings = fn(RaftBuilder) -> RaftBuilder;

fn id(name: &str) -> RaftId {
    name.parse().expect("a name")
}

/// No test lasts until a timeout starts an election.
fn patient() -> Config {
    Config { election_timeout_min: 60_000, election_timeout_max: 61_000, ..config() }
}

fn store() -> Store {
    Store::over(redb::backends::InMemoryBackend::new()).expect("a store")
}

/// The members of one cluster, named "a", "b" and so on.
async fn clusters<const N: usize>() -> [Cluster; N] {
    let authority: Authority = Cluster::local_authority("test").expect("an authority");
    let mut all: Vec<Cluster> = Vec::new();
    for name in ('a'..).take(N) {
        let short = |config: &mut ClusterConfig| config.peers.message_len_max = MESSAGE_LEN_MAX;
        let cluster = Cluster::local(&name.to_string(), &authority).configure(short).start().await.expect("it starts");
        if let Some(first) = all.first() {
            cluster.join([first.local_addr()]).await.expect("it joins");
        }
        all.push(cluster);
    }
    for cluster in &all {
        assert!(cluster.wait_for(N).await);
    }
    all.try_into().expect("as many")
}

async fn replica(cluster: &Cluster, settings: Settings) -> Replica {
    Replica::start_as(cluster, &store(), settings).await.expect("it takes part")
}

/// Makes these members the voters. The node stands at once, and leads when this returns.
async fn found<R: Consensus>(node: &NodeOn<R>, voters: &[Cluster]) {
    node.found(&voters.iter().map(|voter| voter.node().clone()).collect::<Vec<_>>()).await.expect("founded");
    until("it leads", async || node.status().applied >= 1).await;
}

/// Writes at this node, which must lead.
pub(crate) async fn write<R: Consensus>(node: &NodeOn<R>, key: &str, value: Vec<u8>) -> Result<(), raft_kv::Failure> {
    let write = Write { ticket: Ticket::default(), change: Change::Put(key.to_owned(), value.into()) };
    node.answer(Asked { operation: Operation::Write(write), forwarded: true }).await?;
    Ok(())
}

async fn has<R: Consensus>(node: &NodeOn<R>, key: &str, value: &[u8]) {
    until("it has the value", async || {
        node.machine().value(key.to_owned()).await.expect("read").as_deref() == Some(value)
    })
    .await;
}
