//! Who this node is, and what it announces about itself.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_pool::Spawner;
use cluster_types::{ClusterName, Life, Metadata, MetadataError, NodeId, Seed};
use tokio::sync::oneshot;

use super::Cluster;
use crate::config::ClusterConfig;
use crate::driver::Command;
use crate::driver::metadata_change::MetadataChange;
use crate::machine::storage::Storage;
use crate::services::keys::Keys;

/// # This node
impl Cluster {
    /// This node's name.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.0.own.node
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster_name(&self) -> &ClusterName {
        &self.0.cluster
    }

    /// The life of this process, which distinguishes it from other processes of the same name.
    #[must_use]
    pub fn life(&self) -> Life {
        self.0.own.life
    }

    /// The address this node is bound to.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.pool.local_addr()
    }

    /// The address that other members dial.
    #[must_use]
    pub fn advertised_addr(&self) -> SocketAddr {
        self.0.own.addr
    }

    /// The settings that this node was started with.
    #[must_use]
    pub fn config(&self) -> &ClusterConfig {
        &self.0.config
    }

    /// The spawner that runs this node's handlers, for tasks that must run in production and in a simulated world alike.
    ///
    /// In a simulated world, its tasks pause and end with the node's process. **On a real node they outlive the node**:
    /// they run on the runtime that started it, and a shutdown neither waits for them nor cancels them. So let each task
    /// end by itself, for example when its [`Watch`](crate::Watch) ends.
    #[must_use]
    pub fn spawner(&self) -> Arc<dyn Spawner> {
        self.0.pool.spawner()
    }

    /// The storage of this node's [`Host`](crate::Host).
    #[doc(hidden)]
    #[must_use]
    pub fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.0.storage)
    }

    /// Randomness that a simulation can repeat. It differs between processes even if their hosts have the same seed.
    #[doc(hidden)]
    #[must_use]
    pub fn seed(&self) -> Seed {
        self.0.seed.derive(self.node().as_str(), self.life().get())
    }

    /// The member keys of the fabric itself, which `docs/dev/wire.md` lists.
    #[doc(hidden)]
    #[must_use]
    pub fn announcements(&self) -> &Keys {
        self.0.leading.directory.keys()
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
        self.0.keys.clone()
    }

    async fn apply_to_metadata(&self, change: MetadataChange) -> Result<(), MetadataError> {
        let (done, outcome) = oneshot::channel();
        // An error means that the node has stopped.
        let _ = self.command(Command::SetMetadata { change, done }).await;
        outcome.await.unwrap_or(Ok(()))
    }
}
