//! Links to every member once after this node's certificate had lapsed.
//!
//! Control links outlive a certificate, so membership may report nothing, while refused dials have opened breakers here and
//! at the members. A link closes both.

use std::sync::Arc;

use cluster_gossip::SharedNodeRegistry;
use cluster_pool::ConnectionPool;
use cluster_types::NodeId;
use futures_util::StreamExt;
use tokio::sync::Notify;

/// A member that does not answer holds up only one of these.
const DIALS_AT_ONCE: usize = 16;

/// Dials all live members whenever `lapse_ended` is notified. Never ends.
pub(super) async fn run(lapse_ended: Arc<Notify>, own: NodeId, pool: ConnectionPool, registry: SharedNodeRegistry) {
    loop {
        lapse_ended.notified().await;
        let members = registry.snapshot();
        let others = members.iter().filter(|member| member.state().is_live() && *member.node() != own);
        let others = Vec::from_iter(others.map(|member| (member.node().clone(), member.claim.addr)));
        let pool = &pool;
        // If the dial fails, the breakers close after their usual wait.
        let dial = |(node, addr)| async move { drop(pool.get_or_create(&node, addr).await) };
        futures_util::stream::iter(others).for_each_concurrent(DIALS_AT_ONCE, dial).await;
    }
}
