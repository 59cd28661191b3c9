//! Runs three nodes in one process, with a cache, publish and subscribe, and a scheduler.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Cluster, Roster};
use systems::Failure;
use systems::cache::Cache;
use systems::pubsub::PubSub;
use systems::scheduler::Scheduler;
use tokio::task::JoinSet;

const NAMES: [&str; 3] = ["a", "b", "c"];

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let authority = Cluster::local_authority("demo")?;
    let mut nodes: Vec<Cluster> = Vec::new();
    for name in NAMES {
        let node = Cluster::local(name, &authority).start().await?;
        if let Some(first) = nodes.first() {
            node.join([first.local_addr()]).await?;
        }
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for(NAMES.len()).await;
    }

    let make = |key: &str| key.to_uppercase();
    let caches = nodes.iter().map(|node| Cache::start(node.clone(), Arc::new(make))).collect::<Result<Vec<_>, _>>()?;
    for key in ["ada", "grace", "barbara", "frances", "jean"] {
        println!("the cache has {} for {key}", caches[0].get(key).await);
    }
    println!("entries kept by each member: {:?}", caches.iter().map(Cache::kept).collect::<Vec<_>>());

    let speakers = nodes.iter().map(|node| PubSub::start(node.clone())).collect::<Result<Vec<_>, _>>()?;
    let mut heard = speakers[1].subscribe("weather").await?;
    nodes[0].wait_until(|members| members.iter().any(|member| !member.metadata.is_empty())).await;
    speakers[0].publish("weather", "rain until noon").await?;
    println!("heard: {:?}", heard.recv().await);

    println!("waiting a few seconds for a leader");
    let (mut running, (led, mut leads)) = (JoinSet::new(), tokio::sync::mpsc::channel(1));
    for node in &nodes {
        let scheduler = Scheduler::new(node.clone(), Roster::new(NAMES)?);
        let (led, name) = (led.clone(), node.node().clone());
        // Fails if the receiver is gone or has not read the last name, and needs no more.
        running.spawn(async move { scheduler.run(|_term| drop(led.try_send(name.clone()))).await });
    }
    println!("{:?} runs the job", leads.recv().await);
    for node in nodes {
        node.shutdown(Duration::from_secs(5)).await;
    }
    Ok(())
}
