//! The layers' traits. Each has one function `conforms`, whose assertions hold for every real implementation.
//!
//! That function takes an `impl Trait`, and is given an `Arc<dyn Trait>` or a `Box<dyn Trait>`, so both forms are used.

mod glob_imports;
mod health_monitor;
mod member_watch;
mod messenger;
mod mocked;
mod node_registry;
mod pool;
mod requester;
mod slow;

use std::time::Duration;

use cluster_manager::{Channel, Cluster, ClusterBuilder, NodeId, TypedMessage, TypedRequest};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize, Deserialize)]
struct Double(u32);

impl TypedRequest for Double {
    const CHANNEL: Channel = Channel(10);
    type Reply = u32;
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Note(String);

impl TypedMessage for Note {
    const CHANNEL: Channel = Channel(11);
}

fn name(text: &str) -> NodeId {
    text.parse().unwrap()
}

async fn bounded<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.unwrap_or_else(|_elapsed| panic!("waited for {what}"))
}

/// Starts `a` and `b`, and waits until each has all that the other says about itself.
async fn two_nodes(net: &TestNet, build: impl Fn(ClusterBuilder) -> ClusterBuilder) -> [Cluster; 2] {
    let nodes = [net.start("a", &build).unwrap(), net.start("b", |node| build(node).seeds(["a"])).unwrap()];
    for node in &nodes {
        let has_both = node.wait_until(|members| members.iter().filter(|it| it.metadata_arrived).count() == 2);
        assert!(bounded("the join", has_both).await);
    }
    nodes
}
