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

use cluster_manager::Cluster;
use cluster_manager::shards::{Arbiter, ArbiterHost};

use crate::node::per_store::PerStore;
use crate::store::{Group, Heartbeat, Store};
use context::ArbiterContext;
use group::GroupArbiter;
use heartbeat_loop::HeartbeatLoop;

static ALL: PerStore<ArbiterContext> = PerStore::new();

/// Fails unless the store can be an arbiter, and this user may use it so. It changes nothing.
pub(crate) async fn check(store: &dyn Store) -> io::Result<()> {
    store.arbitrate(&Heartbeat::default()).await.map(drop)
}

/// Adds a group to the node's row, which the first group creates.
pub(crate) fn of_group(cluster: &Cluster, store: &Arc<dyn Store>, (name, group): (&str, Group)) -> Arc<dyn Arbiter> {
    let host = cluster.shard_host(name).expect("the shards have checked the name");
    let arbiter_host = ArbiterHost::replace_voters(&host);
    let mut is_first = false;
    let context = ALL.get(cluster, store, |handle| {
        is_first = true;
        Arc::new(ArbiterContext::new(cluster, arbiter_host, handle))
    });
    let arbiter = GroupArbiter::new(Arc::clone(&context), name, group);
    if is_first {
        let host = Arc::new(host);
        let heartbeats = HeartbeatLoop::new(Arc::clone(&context), Arc::clone(store), Arc::clone(&host));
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
