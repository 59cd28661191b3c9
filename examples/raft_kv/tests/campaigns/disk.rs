//! Keeps the store's file on a simulated disk.

use std::io;

use cluster_sites::planted;
use cluster_testkit::SimNode;
use cluster_testkit::storage::BlockingFile;
use raft_kv::store::Store;
use redb::{BackendError, StorageBackend};

#[derive(Debug)]
struct OnSimulatedDisk(BlockingFile);

fn place(at: u64) -> Result<usize, BackendError> {
    usize::try_from(at).map_err(|error| BackendError::Io(io::Error::other(error)))
}

impl StorageBackend for OnSimulatedDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len().map_err(BackendError::Io)? as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read_at(place(offset)?, out).map_err(BackendError::Io)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(place(len)?).map_err(BackendError::Io)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if planted!(LosesSyncs) { Ok(()) } else { self.0.sync().map_err(BackendError::Io) }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write_at(place(offset)?, data).map_err(BackendError::Io)
    }
}

pub(crate) async fn store_of(node: &SimNode) -> io::Result<Store> {
    let file = node.disk().open("store.redb").await?;
    Store::over(OnSimulatedDisk(file.blocking()))
}
