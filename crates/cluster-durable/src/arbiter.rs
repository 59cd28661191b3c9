//! The store as the *arbiter* of a node's groups: leases and discovery through a membership table, without voters.
//!
//! Each process has a *row* in the store, and renews it with *heartbeats*, which also claim and release *leases*, the
//! rights to own shards. Commits are fenced, so a wrong decision about a lease costs only time. Three kinds of modules
//! share one `context`:
//!
//! - `registration` decides without I/O what a heartbeat asks and what follows from its answer. Its parts are
//!   `admission`, `claims`, `peers` and `sides`.
//! - `heartbeat_loop` calls the store, `probing` follows membership, and `joining` dials the servers in the rows.
//!   `dial_back` has them dial this node in turn.
//! - `group` and `health` show the result to the shards and to the operator, and `allowlist` says where requests may go.
//!
//! `reservation` settles a replica's name before its node starts, and leaves what it has learnt in `startup`.
//!
//! An arbiter decides which node owns each shard. The other kind of arbiter is a quorum of members, the *voters*.
//!
//! One statement renews the row for all groups that share a store. It uses no session state, so it works behind a pooler
//! in transaction mode. One of a node's four connections is kept free for it, unless the server grants fewer. The others
//! delete the row of a process that has ended, and forget it as a member ten failure timeouts later.

mod admission;
mod allowlist;
mod claims;
mod context;
mod departures;
mod description;
mod dial_back;
mod group;
mod health;
mod heartbeat_loop;
mod joining;
mod paths;
mod peers;
mod probing;
mod registration;
#[cfg(feature = "node")]
pub(crate) mod reservation;
mod sides;
pub(crate) mod startup;
mod timing;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_manager::Cluster;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::shards::Arbiter;

use crate::owner::database::identity::StoreIdentity;
use crate::readiness::StoreReadiness;
use crate::store::{Group, Heartbeat, Store};
use allowlist::Allowlist;
pub(crate) use context::ArbiterContext;
use group::GroupArbiter;
use heartbeat_loop::HeartbeatLoop;

/// Fails unless the store can be an arbiter, and grants this user the rights for that. Nothing is changed.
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
    identity: Arc<StoreIdentity>,
    readiness: StoreReadiness,
) -> Arc<dyn Arbiter> {
    context.state().health.add_group(readiness);
    let arbiter = GroupArbiter::new(Arc::clone(&context), name, group, Allowlist::new(identity));
    if !context.has_started.swap(true, Ordering::Relaxed) {
        let host = Arc::new(cluster.shard_host(name).expect("the shards have checked the name"));
        let heartbeats = HeartbeatLoop::new(Arc::clone(&context), store, Arc::clone(&host));
        dial_back::serve(cluster);
        let events = cluster.subscribe();
        cluster.spawner().spawn(Box::pin(host.delay_shutdown(async move {
            tokio::select! {
                biased;
                () = probing::follow(&context, events) => {}
                () = heartbeats.run() => {}
                () = probing::probe(&context) => {}
                () = joining::run(&context) => {}
                () = dial_back::run(&context) => {}
            }
        })));
    }
    Arc::new(arbiter)
}
