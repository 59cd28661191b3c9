//! Groups of real nodes over loopback, and over slow networks in the simulated world.

mod clients;
mod contracts;
mod elections;
mod group;
mod memory;
mod pipeline;
mod slow;
mod snapshots;

use std::time::Duration;

use cluster_manager::{Authority, Cluster, ClusterConfig};
use cluster_raft::openraft::Config;
use cluster_raft::{RaftBuilder, RaftId, config};
use outside_tools::wait::{self, ensure};
use raft_kv::change::{Batch, Change, Ticket, Write};
use raft_kv::node::Replica;
use raft_kv::protocol::{Asked, Operation};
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
/// usual election timeout. The leader would then be right to refuse writes, and the others to elect another leader.
fn founder_stays(builder: RaftBuilder) -> RaftBuilder {
    builder.config(Config { enable_elect: false, ..patient() })
}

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
async fn found(node: &Replica, voters: &[Cluster]) {
    node.found(&voters.iter().map(|voter| voter.node().clone()).collect::<Vec<_>>()).await.expect("founded");
    until("it leads", async || node.status().applied >= 1).await;
}

/// Writes at this node, which must lead.
async fn write(node: &Replica, key: &str, value: Vec<u8>) -> Result<(), raft_kv::Failure> {
    let write = Write { ticket: Ticket::default(), change: Change::Put(key.to_owned(), value.into()) };
    node.answer(Asked { operation: Operation::Write(write), forwarded: true }).await?;
    Ok(())
}

async fn has(node: &Replica, key: &str, value: &[u8]) {
    until("it has the value", async || {
        node.machine().value(key.to_owned()).await.expect("read").as_deref() == Some(value)
    })
    .await;
}

async fn stop(all: impl IntoIterator<Item = Cluster>) {
    for cluster in all {
        let report = cluster.shutdown(TIMEOUT).await;
        assert!(report.is_clean(), "{}:\n{report}", cluster.node());
    }
}
