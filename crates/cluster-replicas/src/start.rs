//! Makes the handle of a member or a client, and starts its task.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use cluster_manager::calls::QuorumCaller;
use cluster_manager::internal::layers::Layers;
use cluster_manager::internal::{ClusterInternals, QuorumCallerInternals};
use cluster_manager::pool::internal::ClientInternals;
use cluster_manager::types::Seed;
use cluster_manager::{Cluster, ConnectionManager};
use tokio::sync::Semaphore;

use crate::health::Monitor;
use crate::layer::LayoutLayer;
use crate::node::{Member, Node, Role};
use crate::replicas::Replicas;
use crate::{control, fetch};

/// A node's one instance, which the node owns.
#[derive(Default)]
struct Instance(OnceLock<Arc<LayoutLayer>>);

/// # Making a handle
impl Replicas {
    /// Follows the layout on a member, until the node stops. Further calls return the same handle.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        let layers = Layers::of(cluster);
        let start = || {
            let layer = Arc::new(LayoutLayer(Self::of_member(cluster)));
            layers.add(&layer);
            layer
        };
        layers.state::<Instance>().0.get_or_init(start).0.clone()
    }

    /// Reads and writes through a client. Make it once, and keep it: it keeps the client open.
    ///
    /// The client must reach every store itself, so let it [follow](cluster_manager::follow_members) the members. The
    /// stores must [open](cluster_manager::Router::open_to_clients) the channels of your requests to clients.
    #[must_use]
    pub fn of_client(client: &ConnectionManager) -> Self {
        // A client draws only whom it asks for the layout.
        let node = Arc::new(Node::new(Role::Client(client.clone()), QuorumCaller::of_client(client), Seed::new(0)));
        let running = Arc::new(node.stopped.clone().drop_guard());
        let fetching = Arc::clone(&node);
        client.spawner().spawn(Box::pin(async move {
            fetching.stopped.run_until_cancelled(fetch::keep_current(&fetching)).await;
        }));
        Self { node, serving: Ok(()), _running: Some(running) }
    }

    fn of_member(cluster: &Cluster) -> Self {
        let member = Member {
            cluster: cluster.downgrade(),
            name: cluster.node().clone(),
            life: cluster.life(),
            round: AtomicU64::new(0),
            store_start: Semaphore::new(1),
            acceptor: OnceLock::new(),
        };
        let node = Arc::new(Node::new(Role::Member(member), cluster.quorum_caller(), cluster.seed()));
        let serving = control::serve(cluster.router(), Arc::clone(&node));
        let following = Arc::clone(&node);
        let announcements = cluster.announcements().clone();
        let monitor = Monitor::new(cluster);
        let running = node.stopped.clone().drop_guard();
        cluster.spawner().spawn(Box::pin(async move {
            let _running = running;
            tokio::select! {
                biased;
                () = fetch::follow_notices(&following, &announcements) => {}
                () = fetch::keep_current(&following) => {}
                () = monitor.run(&following) => {}
            }
        }));
        Self { node, serving, _running: None }
    }
}

#[cfg(test)]
mod tests {
    use cluster_testkit::TestNet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_ballot_repeats_within_a_process_or_across_a_restart() {
        let net = TestNet::new();
        let two_ballots = || {
            let replicas = Replicas::new(&net.start("a", |node| node).unwrap());
            [(); 2].map(|()| replicas.node.member().unwrap().next_ballot())
        };
        assert_eq!(std::collections::BTreeSet::from_iter([two_ballots(), two_ballots()].concat()).len(), 4);
    }
}
