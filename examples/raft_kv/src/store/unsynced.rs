//! Entries that Raft has appended and that are not on the disk yet. Raft sends them to the followers meanwhile, and
//! those that are appended during one sync share the next.

use std::fmt;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use cluster_raft::openraft::storage::IOFlushed;
use redb::{Database, TableDefinition, WriteTransaction};

use super::Failure;
use crate::change::LogTypes;

/// Entries by index.
pub(super) const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("log");

/// Encoded entries with their indices, and whom to tell once they are on the disk.
type Append = (Vec<(u64, Bytes)>, IOFlushed<LogTypes>);

/// Locked only to add or to take appends.
#[derive(Default)]
pub(super) struct Unsynced(Mutex<Vec<Append>>);

impl Unsynced {
    fn appends(&self) -> MutexGuard<'_, Vec<Append>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an append. Returns how many bytes waited before it, or `None` if no append did: then no sync is due yet.
    pub(super) fn push(&self, append: Append) -> Option<usize> {
        let mut appends = self.appends();
        let len = appends.iter().flat_map(|(entries, _flushed)| entries).map(|(_index, entry)| entry.len()).sum();
        appends.push(append);
        (appends.len() > 1).then_some(len)
    }

    /// Blocks until all appends so far are on the disk. They are taken within the file's only write transaction, so a
    /// sync that finds none has waited for the one that took them.
    pub(super) fn sync(&self, db: &Database) -> Result<(), Failure> {
        let transaction = db.begin_write();
        let appends = std::mem::take(&mut *self.appends());
        let written = transaction.map_err(Failure::from).and_then(|transaction| write(transaction, &appends));
        for (_entries, flushed) in appends {
            flushed.io_completed(written.as_ref().copied().map_err(|error| io::Error::other(error.to_string())));
        }
        written
    }
}

fn write(transaction: WriteTransaction, appends: &[Append]) -> Result<(), Failure> {
    if appends.is_empty() {
        return Ok(transaction.abort()?);
    }
    let mut table = transaction.open_table(ENTRIES)?;
    for (index, entry) in appends.iter().flat_map(|(entries, _flushed)| entries) {
        table.insert(index, &**entry)?;
    }
    drop(table);
    Ok(transaction.commit()?)
}

impl fmt::Debug for Unsynced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} unsynced appends", self.appends().len())
    }
}
