//! The methods of [`Cluster`] that are no part of its API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_lease::NAME_LEN_MAX;
use cluster_pool::Channel;
use cluster_pool::internal::{PeerInternals, PoolInternals};
use cluster_types::{Life, NodeId, Seed};
use tokio_util::sync::CancellationToken;

use super::Cluster;
use super::leaders::checked;
use crate::machine::storage::Storage;
use crate::report::health::Health;
use crate::report::metrics::Metrics;
use crate::services::keys::Keys;
use crate::services::leading::LeadError;
use crate::services::shards::ShardHost;

/// What sibling crates need of [`Cluster`].
pub trait ClusterInternals {
    /// The storage of this node's `Host`.
    #[must_use]
    fn storage(&self) -> Arc<dyn Storage>;

    /// Randomness that a simulation can repeat. It differs between processes even if their hosts have the same seed.
    #[must_use]
    fn seed(&self) -> Seed;

    /// The member keys of the fabric itself, which `docs/dev/wire.md` lists.
    #[must_use]
    fn announcements(&self) -> &Keys;

    /// Cancelled when this node has begun to stop: by a shutdown, or earlier by whoever runs it. From then on it does not
    /// defend its name, and long waits of its own should end.
    #[must_use]
    fn stopping(&self) -> CancellationToken;

    /// As `metrics`, without those that only the membership loop knows: whether the node is live and
    /// ready, and what the loop counts. Returns without waiting.
    #[must_use]
    fn metrics_now(&self) -> Metrics;

    /// What `cluster-shards` needs of this node for one group.
    ///
    /// # Errors
    /// The name has a control character, or is empty or longer than 64 bytes.
    fn shard_host(&self, group: &str) -> Result<ShardHost, LeadError>;

    /// The nodes whose links were lately refused, because their version is older than 0.9.0.
    #[must_use]
    fn too_old_nodes(&self) -> Vec<NodeId>;

    /// Dials an address, and returns the life of the process that answers there, without making it a member.
    ///
    /// # Cancel safety
    /// Safe.
    fn life_at(&self, addr: SocketAddr, timeout: Duration) -> impl Future<Output = Option<Life>> + Send;

    /// See `Peer::stream_on_lane`. It is always `None` for this node.
    #[must_use]
    fn stream_on_lane(
        &self,
        node: &NodeId,
        channel: Channel,
        headers: cluster_pool::Headers,
        ends: Option<tokio::time::Instant>,
        input: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Box<dyn cluster_pool::transport::RecvHalf>>;
}

impl ClusterInternals for Cluster {
    fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.0.held.storage)
    }

    fn seed(&self) -> Seed {
        self.0.held.seed.derive(self.node().as_str(), self.life().get())
    }

    fn announcements(&self) -> &Keys {
        self.0.held.leading.directory.keys()
    }

    fn stopping(&self) -> CancellationToken {
        self.0.held.pool.stopping().clone()
    }

    fn metrics_now(&self) -> Metrics {
        self.metrics_with(self.complete_health(Health::default())).without_health()
    }

    fn shard_host(&self, group: &str) -> Result<ShardHost, LeadError> {
        let fits = checked(group)?.len() <= NAME_LEN_MAX / 2;
        let host = fits.then(|| ShardHost::new(Arc::clone(&self.0.held.leading), group));
        host.ok_or_else(|| LeadError::Name { name: group.to_owned() })
    }

    fn too_old_nodes(&self) -> Vec<NodeId> {
        self.0.held.pool.too_old_peers().nodes
    }

    async fn life_at(&self, addr: SocketAddr, timeout: Duration) -> Option<Life> {
        self.0.held.pool.who_is_at(addr, timeout).await.map(|hello| hello.life)
    }

    fn stream_on_lane(
        &self,
        node: &NodeId,
        channel: Channel,
        headers: cluster_pool::Headers,
        ends: Option<tokio::time::Instant>,
        input: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Box<dyn cluster_pool::transport::RecvHalf>> {
        self.0.held.peers.get(node).ok()?.stream_on_lane(channel, headers, ends, input)
    }
}
