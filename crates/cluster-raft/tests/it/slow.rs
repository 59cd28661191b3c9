//! A large entry on a slow link takes longer than openraft waits for an answer, and longer than followers wait for a
//! sign of their leader. Each test runs on both versions of openraft.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_raft::RaftNode;
use cluster_testkit::net::Bandwidth;
use cluster_testkit::{Act, LinkModel, SimNode, Simulation};
use outside_tools::sized;
use raft_kv::Failure;
use raft_kv::change::Types;
use raft_kv::consensus::{Consensus, Group};
use raft_kv::node::{Node, NodeOn, Replica};
use raft_kv::protocol::{Asked, Operation};
use raft_kv::store::Store;

use crate::v0_10::write;

const S: Duration = Duration::from_secs(1);

const LARGE: usize = 4 * 1024 * 1024;

trait Version: Consensus {
    fn start(cluster: &Cluster, store: &Store) -> impl Future<Output = Result<NodeOn<Self>, Failure>> + Send;
}

impl Version for RaftNode<Types> {
    async fn start(cluster: &Cluster, store: &Store) -> Result<Node, Failure> {
        Node::start(cluster, store).await
    }
}

impl Version for Group {
    async fn start(cluster: &Cluster, store: &Store) -> Result<Replica, Failure> {
        Replica::start(cluster, store).await
    }
}

async fn found<R: Version>(node: &SimNode) -> Result<(Cluster, NodeOn<R>), Failure> {
    let cluster = node.start(node.builder()).await?;
    let serving = R::start(&cluster, &Store::over(redb::backends::InMemoryBackend::new())?).await?;
    serving.found(&node.names()).await?;
    node.expose(serving.clone());
    Ok((cluster, serving))
}

async fn serve<R: Version>(node: SimNode) -> Result<(), Failure> {
    let (_cluster, serving) = found::<R>(&node).await?;
    node.sleep(10 * S).await;
    let before = serving.status();
    if before.leader == Some(before.node) {
        write(&serving, "large", vec![7; LARGE]).await?;
        let (term, later) = (before.term, serving.status().term);
        if term != later {
            return Err(format!("the group voted {} times while it was written", later - term).into());
        }
        node.shared::<AtomicBool>().store(true, Ordering::Relaxed);
    }
    Ok(())
}

#[test]
fn a_large_entry_on_a_slow_link_costs_no_leader() {
    a_large_entry::<RaftNode<Types>>(sized(1, 4));
    a_large_entry::<Group>(sized(1, 4));
}

fn a_large_entry<R: Version>(seeds: u64) {
    // The entry takes eight seconds, while a heartbeat is due every 100 ms.
    let slow = Bandwidth { bytes_per_s: 500_000, queue_bytes: 50_000 };
    Simulation::new(3)
        .over(LinkModel { bandwidth: Some(slow), ..LinkModel::lan() })
        .sharing(AtomicBool::default)
        .system(serve::<R>)
        .then_quiet(60 * S)
        .at_the_end("it is written", |end| match end.shared::<AtomicBool>().load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err("nobody has written it".to_owned()),
        })
        .seeds(0..seeds)
        .run();
}

/// The leader's heartbeats still arrive, so no follower would miss it, but it can commit nothing.
#[test]
fn a_leader_that_hears_nobody_is_replaced() {
    a_deaf_leader::<RaftNode<Types>>(sized(1, 4));
    a_deaf_leader::<Group>(sized(1, 4));
}

fn a_deaf_leader<R: Version>(seeds: u64) {
    async fn serve<R: Version>(node: SimNode) -> Result<(), Failure> {
        let _running = found::<R>(&node).await?;
        std::future::pending().await
    }
    async fn leader<R: Version>(nodes: &[SimNode]) -> Option<usize> {
        for (number, node) in nodes.iter().enumerate() {
            let read = Asked { operation: Operation::Get("k".to_owned()), forwarded: true };
            if node.exposed::<NodeOn<R>>()?.answer(read).await.is_ok() {
                return Some(number);
            }
        }
        None
    }
    Simulation::new(3)
        .system(serve::<R>)
        .nemesis(10 * S..20 * S, |nemesis| async move {
            let former = leader::<R>(&nemesis.nodes()).await.ok_or("nobody leads")?;
            let others = (0..3).filter(|other| *other != former).collect::<Vec<_>>();
            nemesis.act(Act::Cut { from: others.clone(), to: vec![former] }).await?;
            // Time for the leader to notice, plus the time that openraft needs to replace a dead leader.
            nemesis.sleep(5 * S / 2).await;
            let nodes = nemesis.nodes();
            let others: Vec<_> = others.into_iter().map(|other| nodes[other].clone()).collect();
            leader::<R>(&others).await.map(drop).ok_or("nobody else leads")?;
            nemesis.heal().await.map_err(Failure::from)
        })
        .then_quiet(20 * S)
        .at_the_end("one leads", |_end| Ok(()))
        .seeds(0..seeds)
        .run();
}
