//! Reads and writes a store's layout file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_manager::{NodeId, Storage};

use crate::error::StoreError;
use crate::node::Node;
use crate::protocol::id::DiskId;
use crate::protocol::record::Record;

/// The name of the file that a store keeps beside its data.
pub const LAYOUT_FILE: &str = "layout.json";

#[derive(Debug)]
pub(super) struct LayoutFile {
    storage: Arc<dyn Storage>,
    path: PathBuf,
}

impl LayoutFile {
    pub(super) fn new(storage: Arc<dyn Storage>, directory: &Path) -> Self {
        Self { storage, path: directory.join(LAYOUT_FILE) }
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
        match self.storage.replace(&self.path, record.encode()).await {
            Ok(()) => Ok(record),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(unusable("its directory does not exist. Create it, or mount its disk".to_owned()))
            }
            Err(error) => Err(failed(error)),
        }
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
