//! Locks a store's directory, and reads and writes its layout file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use cluster_manager::NodeId;
use cluster_manager::host::Storage;
use tokio::time::{Instant, sleep};

use crate::error::StoreError;
use crate::node::Node;
use crate::protocol::id::DiskId;
use crate::protocol::record::Record;

/// The name of the file that a store keeps beside its data.
pub const LAYOUT_FILE: &str = "layout.json";

/// The layout file cannot carry the lock, because each write replaces it.
const LOCK_FILE: &str = "layout.lock";

/// A node that was just dropped or killed needs a moment to let go.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// Keeps other stores out of the directory. Whatever could undo their work has a clone.
pub(super) type Lock = Arc<dyn fmt::Debug + Send + Sync>;

#[derive(Debug)]
pub(super) struct LayoutFile {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    pub(super) lock: Lock,
}

impl LayoutFile {
    pub(super) async fn lock(storage: Arc<dyn Storage>, directory: &Path) -> Result<Self, StoreError> {
        let (path, lock_path) = (directory.join(LAYOUT_FILE), directory.join(LOCK_FILE));
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let source = match storage.lock(&lock_path).await {
                Ok(lock) => return Ok(Self { storage, path, lock: lock.into() }),
                Err(source) => source,
            };
            match source.kind() {
                io::ErrorKind::WouldBlock if Instant::now() < deadline => sleep(LOCK_INTERVAL).await,
                io::ErrorKind::WouldBlock => return Err(StoreError::InUse { directory: directory.to_owned() }),
                io::ErrorKind::NotFound => {
                    let reason = "its directory does not exist. Create it, or mount its disk".to_owned();
                    return Err(StoreError::Unusable { path, reason });
                }
                io::ErrorKind::Unsupported => return Err(StoreError::Unusable { path, reason: source.to_string() }),
                _ => return Err(StoreError::Io { path: lock_path, source }),
            }
        }
    }

    /// Reads the file or draws a new disk id, and tells the node of the layout.
    pub(super) async fn open(&self, node: &Node, name: &NodeId) -> Result<Record, StoreError> {
        let failed = |source| StoreError::Io { path: self.path.clone(), source };
        let unusable = |reason| StoreError::Unusable { path: self.path.clone(), reason };
        let record = match self.storage.read_async(&self.path).await {
            Ok(bytes) => Record::decode_for(name, &bytes).map_err(unusable)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Record::new(name.clone(), DiskId::new(node.random().get()))
            }
            Err(error) => return Err(failed(error)),
        };
        if let Some(own) = &record.layout {
            node.learn(own);
            if let Some(other) = node.layout().map(|known| known.id()).filter(|other| *other != own.id()) {
                let own = own.id();
                return Err(unusable(format!(
                    "it has the layout {own}, but other stores have {other}. Remove the layout files of the wrong one"
                )));
            }
        }
        if let Err(error) = self.storage.remove_unfinished(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "temporary files of the layout cannot be removed");
        }
        // The last process may have died before its write was synced, and a power cut could still undo that.
        self.storage.replace(&self.path, record.encode()).await.map_err(failed)?;
        Ok(record)
    }

    pub(super) async fn save(&self, record: &Record) -> Result<(), Unsaved> {
        let path = self.path.display();
        let failed = |error| Unsaved {
            reason: format!("the layout file {path} cannot be written ({error}): repair the disk"),
            is_gone: false,
        };
        // If the directory was emptied under the running store, a new file would vouch for data that is gone.
        let is_there = match self.storage.read_async(&self.path).await {
            Ok(bytes) => Record::decode(&bytes).is_ok_and(|found| found.disk == record.disk),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(failed(error)),
        };
        if !is_there {
            let reason = format!("the layout file {path} was removed or changed under this store: restart the store");
            return Err(Unsaved { reason, is_gone: true });
        }
        self.storage.replace(&self.path, record.encode()).await.map_err(failed)
    }
}

#[derive(Debug)]
pub(super) struct Unsaved {
    pub(super) reason: String,
    pub(super) is_gone: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct WithoutLocks;

    #[async_trait::async_trait]
    impl Storage for WithoutLocks {
        fn read(&self, _path: &Path) -> io::Result<Vec<u8>> {
            Err(io::ErrorKind::NotFound.into())
        }

        async fn replace(&self, _path: &Path, _bytes: Vec<u8>) -> io::Result<()> {
            Ok(())
        }

        fn set_aside(&self, path: &Path) -> io::Result<PathBuf> {
            Ok(path.to_owned())
        }
    }

    #[tokio::test]
    async fn no_store_starts_on_a_storage_that_cannot_lock() {
        let error = LayoutFile::lock(Arc::new(WithoutLocks), Path::new("data")).await.unwrap_err().to_string();
        assert!(error.contains(LAYOUT_FILE) && error.contains("implement `Storage::lock`"), "{error}");
    }
}
