//! The services of `examples/services` between members: every kind of call, and every way to end.

mod access;
mod calls;
mod clients;
mod conformance;
mod ends;
mod many;
mod shutdowns;
mod simulated;
mod waits;
mod watches;

use cluster_grpc::Services;
use cluster_manager::{Authority, Cluster};

use crate::waits::meet;

async fn node(authority: &Authority, name: &str, services: Services) -> Cluster {
    let cluster = Cluster::local(name, authority).start().await.expect("it starts");
    cluster_grpc::serve(&cluster, services).expect("nobody serves it yet");
    cluster
}

/// Node "a", which calls, and node "b", which serves.
async fn pair(services: Services) -> (Cluster, Cluster) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (a, b) = (node(&authority, "a", Services::new()).await, node(&authority, "b", services).await);
    b.join([a.local_addr()]).await.expect("joined");
    meet(&a, "b").await;
    (a, b)
}
