//! Who this node is, and what it announces about itself.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_pool::identity::{ReloadError, Revocations};
use cluster_pool::internal::CredentialsUser;
use cluster_pool::{Credentials, Spawner};
use cluster_types::{ClusterName, Life, Metadata, MetadataError, NodeId};
use tokio::sync::oneshot;

use super::Cluster;
use crate::config::ClusterConfig;
use crate::driver::Command;
use crate::driver::metadata_change::MetadataChange;
use crate::services::keys::Keys;

/// # This node
impl Cluster {
    /// This node's name.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.0.held.own.node
    }

    /// The life of this process, which distinguishes it from other processes of the same name.
    #[must_use]
    pub fn life(&self) -> Life {
        self.0.held.own.life
    }

    /// The address this node is bound to.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.held.pool.local_addr()
    }

    /// The settings that this node was started with.
    #[must_use]
    pub fn config(&self) -> &ClusterConfig {
        &self.0.held.config
    }

    /// The spawner that runs this node's handlers, for tasks that must run in production and in a simulated world alike.
    ///
    /// In a simulated world, its tasks pause and end with the node's process. **On a real node they outlive the node**:
    /// they run on the runtime that started it, and a shutdown neither waits for them nor cancels them. So let each task
    /// end by itself, for example when its [`Watch`](crate::Watch) ends.
    #[must_use]
    pub fn spawner(&self) -> Arc<dyn Spawner> {
        self.0.held.pool.spawner()
    }

    /// This node's cluster and advertised address, its health and drain, and its credentials.
    #[must_use]
    pub const fn this_node(&self) -> ThisNode<'_> {
        ThisNode { cluster: self }
    }
}

/// # Metadata and member keys
impl Cluster {
    /// Changes some keys of this node's metadata and announces it to all members: each key gets a new value, or is
    /// removed by `None`, as in `&[("role", Some("db")), ("rack", None)]`. Other keys stay as they are, even if they are
    /// changed concurrently. When this returns, this node's own member list shows the change.
    ///
    /// Each change sends all of this node's metadata again, so keep it small.
    ///
    /// # Errors
    /// A key is empty, or the metadata would exceed 64 KiB in total. Then nothing has changed.
    ///
    /// # Cancel safety
    /// Safe: the change may have been made.
    pub async fn edit_metadata(&self, changes: &[(&str, Option<&str>)]) -> Result<(), MetadataError> {
        let owned: Vec<_> = changes.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
        self.change_metadata(owned).await
    }

    /// As [`edit_metadata`](Self::edit_metadata), with owned texts.
    ///
    /// # Errors
    /// As for [`edit_metadata`](Self::edit_metadata).
    ///
    /// # Cancel safety
    /// Safe: the change may have been made.
    pub async fn change_metadata(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), MetadataError> {
        let changes = changes.into_iter().collect();
        self.apply_to_metadata(MetadataChange::Changed(changes)).await
    }

    /// As [`edit_metadata`](Self::edit_metadata), but replaces all of the metadata.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn set_metadata(&self, metadata: Metadata) {
        // The metadata is checked already.
        let _ = self.apply_to_metadata(MetadataChange::All(metadata)).await;
    }

    /// The keys of all members: to write this node's own, and to read and watch everyone's.
    #[must_use]
    pub fn keys(&self) -> Keys {
        self.0.held.keys.clone()
    }

    async fn apply_to_metadata(&self, change: MetadataChange) -> Result<(), MetadataError> {
        let (done, outcome) = oneshot::channel();
        // An error means that the node has stopped.
        let _ = self.command(Command::SetMetadata { change, done }).await;
        outcome.await.unwrap_or(Ok(()))
    }
}

/// What a node says about itself, and its credentials. [`Cluster::this_node`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct ThisNode<'a> {
    cluster: &'a Cluster,
}

impl<'a> ThisNode<'a> {
    /// The cluster's name.
    #[must_use]
    pub fn cluster_name(self) -> &'a ClusterName {
        &self.cluster.0.held.cluster
    }

    /// The address that other members dial.
    #[must_use]
    pub fn advertised_addr(self) -> SocketAddr {
        self.cluster.0.held.own.addr
    }

    /// Sets whether the application on top of this node is healthy. A process whose application hangs still answers
    /// probes; its answers then say so, and the others report `health_check_failed`. They do not declare this node
    /// failed for it.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn set_healthy(self, healthy: bool) {
        self.cluster.0.held.leading.servers.is_unhealthy.set(!healthy);
        // An error means that the node has stopped.
        let _ = self.cluster.command(Command::SetHealth(healthy)).await;
    }

    /// Drains this node, or takes it back. A drained node moves its shards to the other members, and stays a member, a
    /// voter and a caller. It still serves a group that only drained members take. A restart ends the drain, unless
    /// the node [starts drained](crate::ClusterConfig::drained).
    ///
    /// A node that is drained before it knows a group stands in only once it has seen another member take that group's shards.
    pub fn set_drained(self, is_drained: bool) {
        crate::services::shards::set_drained(&self.cluster.0.held.leading, is_drained);
    }

    /// Uses other credentials from now on, and trusts their authorities: after a certificate was renewed or an
    /// authority replaced. Links stay open, except those to members whose authority is no longer trusted: these are
    /// drained. A node that was started [from a source](Cluster::from_source) does this by itself.
    ///
    /// # Errors
    /// The credentials belong to another identity, no peer would accept them now, or they cannot be used: the previous
    /// ones stay in use.
    pub fn reload(self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.cluster.0.held.certificate.reload(credentials)
    }

    /// Stops accepting these identities and closes every link to them. The list replaces the one given here before.
    /// Returns the number of links closed. What the [source](Cluster::from_source) of the credentials revokes stays
    /// revoked as well.
    pub fn revoke(self, revoked: Revocations) -> usize {
        self.cluster.0.held.certificate.revoke_by_owner(revoked)
    }

    /// All that is revoked on this node: by [`revoke`](Self::revoke), and by the source of its credentials.
    #[must_use]
    pub fn revocations(self) -> Revocations {
        self.cluster.0.held.certificate.revocations()
    }
}
