//! The three services between members: every kind of call, every way to end, and a server that is killed and restarted.

mod balance;
mod calls;
mod conformance;
mod ends;
mod many;
mod processes;
mod simulated;

use std::time::Duration;

use cluster_grpc::Services;
use cluster_manager::{Authority, Cluster};

/// Anything that takes longer counts as hung.
const TIMEOUT: Duration = Duration::from_secs(20);

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("never: {what}"))
}

async fn node(authority: &Authority, name: &str, services: Services) -> Cluster {
    let cluster = Cluster::local(name, authority).start().await.expect("it starts");
    cluster_grpc::serve(&cluster, services).expect("nobody serves it yet");
    cluster
}

/// Waits until one member sees another as live.
async fn meet(node: &Cluster, other: &str) {
    let mut events = node.subscribe();
    let there = || node.member(other).is_some_and(|member| member.state.is_live());
    while !there() {
        in_time(other, events.recv()).await.expect("the node runs");
    }
}

/// Node "a", which calls, and node "b", which serves.
async fn pair(services: Services) -> (Cluster, Cluster) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (a, b) = (node(&authority, "a", Services::new()).await, node(&authority, "b", services).await);
    b.join([a.local_addr()]).await.expect("joined");
    meet(&a, "b").await;
    (a, b)
}
