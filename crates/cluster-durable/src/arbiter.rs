//! The store as the arbiter of a node's groups.
//!
//! The `heart` makes one call to the store at a time, for all groups. What it asks and concludes is decided without I/O, by
//! the `registration` and its parts. `paths` follows membership, `joining` dials the servers that the rows name, and the
//! `notice` tells health. Each group sees all this through `group`.

mod admission;
mod claims;
mod context;
mod description;
mod group;
mod health;
mod heartbeat_loop;
mod joining;
mod paths;
mod peers;
mod registration;
mod sides;
mod timing;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_manager::Cluster;
use cluster_manager::shards::Arbiter;

use crate::store::{Group, Heartbeat, Store};
pub(crate) use context::ArbiterContext;
use group::GroupArbiter;
use heartbeat_loop::HeartbeatLoop;

/// Fails unless the store can be an arbiter, and this user may use it so. It changes nothing.
pub(crate) async fn check(store: &dyn Store) -> io::Result<()> {
    store.arbitrate(&Heartbeat::default()).await.map(drop)
}

/// Adds a group to the node's row. The first group starts the loops, which create that row.
pub(crate) fn add_group(
    cluster: &Cluster,
    context: Arc<ArbiterContext>,
    store: Arc<dyn Store>,
    name: &str,
    group: Group,
) -> Arc<dyn Arbiter> {
    let arbiter = GroupArbiter::new(Arc::clone(&context), name, group);
    if !context.has_started.swap(true, Ordering::Relaxed) {
        let host = Arc::new(cluster.shard_host(name).expect("the shards have checked the name"));
        let heartbeats = HeartbeatLoop::new(Arc::clone(&context), store, Arc::clone(&host));
        let events = cluster.subscribe();
        cluster.spawner().spawn(Box::pin(host.delay_shutdown(async move {
            tokio::select! {
                biased;
                () = paths::follow(&context, events) => {}
                () = heartbeats.run() => {}
                () = paths::probe(&context) => {}
                () = joining::run(&context) => {}
            }
        })));
    }
    Arc::new(arbiter)
}
