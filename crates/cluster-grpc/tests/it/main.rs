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
use cluster_manager::internal::ClusterInternals;
use cluster_manager::{Authority, Channel, Cluster, Headers, NodeId};

use crate::waits::{TIMEOUT, meet};

const UNSERVED: Channel = Channel(60_000);

async fn node(authority: &Authority, name: &str, services: Services) -> Cluster {
    let cluster = Cluster::local(name, authority).start().await.expect("it starts");
    cluster_grpc::serve(&cluster, services).expect("nobody serves it yet");
    cluster
}

/// Node "a", which calls, and node "b", which serves. Small calls begin on the request lane.
async fn pair(services: Services) -> (Cluster, Cluster) {
    let (a, b) = pair_without_link(services).await;
    open_lane(&a, b.node()).await;
    let on_lane = a.stream_on_lane(b.node(), UNSERVED, Headers::new(), None, || Some("".into()));
    assert!(on_lane.is_some(), "the lane is open");
    (a, b)
}

/// A link's second request opens its lane.
async fn open_lane(from: &Cluster, to: &NodeId) {
    for _ in 0..2 {
        let _refused = from.request(to, UNSERVED, "", TIMEOUT).await;
    }
}

/// The first three calls get streams of their own.
async fn pair_without_link(services: Services) -> (Cluster, Cluster) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (a, b) = (node(&authority, "a", Services::new()).await, node(&authority, "b", services).await);
    b.join([a.local_addr()]).await.expect("joined");
    meet(&a, "b").await;
    (a, b)
}
