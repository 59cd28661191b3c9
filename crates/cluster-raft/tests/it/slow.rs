//! A large entry on a slow link takes longer than openraft waits for an answer, and longer than followers wait for a
//! sign of their leader.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_testkit::net::{Bandwidth, LinkModel};
use cluster_testkit::{Act, SimNode, Simulation};
use outside_tools::sized;
use raft_kv::Failure;
use raft_kv::node::Replica;
use raft_kv::protocol::{Asked, Operation};

use crate::{store, write};

const S: Duration = Duration::from_secs(1);

const LARGE: usize = 4 * 1024 * 1024;

async fn found(node: &SimNode) -> Result<(Cluster, Replica), Failure> {
    let cluster = node.start(node.builder()).await?;
    let serving = Replica::start(&cluster, &store()).await?;
    serving.found(&node.names()).await?;
    node.expose(serving.clone());
    Ok((cluster, serving))
}

async fn serve(node: SimNode) -> Result<(), Failure> {
    let (_cluster, serving) = found(&node).await?;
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
    // The entry takes eight seconds, while a heartbeat is due every 100 ms.
    let slow = Bandwidth { bytes_per_s: 500_000, queue_bytes: 50_000 };
    Simulation::new(3)
        .over(LinkModel { bandwidth: Some(slow), ..LinkModel::lan() })
        .sharing(AtomicBool::default)
        .system(serve)
        .then_quiet(60 * S)
        .at_the_end("it is written", |end| match end.shared::<AtomicBool>().load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err("nobody has written it".to_owned()),
        })
        .seeds(0..sized(1, 4))
        .run();
}

/// The leader's heartbeats still arrive, so no follower would miss it, but it can commit nothing.
#[test]
fn a_leader_that_hears_nobody_is_replaced() {
    async fn serve(node: SimNode) -> Result<(), Failure> {
        let _running = found(&node).await?;
        std::future::pending().await
    }
    async fn leader(nodes: &[SimNode]) -> Option<usize> {
        for (number, node) in nodes.iter().enumerate() {
            let read = Asked { operation: Operation::Get("k".to_owned()), forwarded: true };
            if node.exposed::<Replica>()?.answer(read).await.is_ok() {
                return Some(number);
            }
        }
        None
    }
    Simulation::new(3)
        .system(serve)
        .nemesis(10 * S..20 * S, |nemesis| async move {
            let former = leader(&nemesis.nodes()).await.ok_or("nobody leads")?;
            let others = (0..3).filter(|other| *other != former).collect::<Vec<_>>();
            nemesis.act(Act::Cut { from: others.clone(), to: vec![former] }).await?;
            // Time for the leader to notice, plus the time that openraft needs to replace a dead leader.
            nemesis.sleep(5 * S / 2).await;
            let nodes = nemesis.nodes();
            let others: Vec<_> = others.into_iter().map(|other| nodes[other].clone()).collect();
            leader(&others).await.map(drop).ok_or("nobody else leads")?;
            nemesis.heal().await.map_err(Failure::from)
        })
        .then_quiet(20 * S)
        .at_the_end("one leads", |_end| Ok(()))
        .seeds(0..sized(1, 4))
        .run();
}
