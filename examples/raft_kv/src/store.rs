//! The data on the disk: one [redb](https://docs.rs/redb) file with the log and the state that results from it.
//!
//! A write to the log is on the disk before it is acknowledged, but Raft goes on meanwhile. Applied entries are not
//! synced: the file preserves their order, so after a power cut it contains an older, complete state, and the log has
//! the rest.

mod log;
mod machine;
mod scratch;
mod state;
mod tail;
mod unsynced;

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    WriteTransaction,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::task::TaskTracker;

pub use log::Log;
pub use machine::{Machine, Seen};
pub use scratch::Scratch;
use tail::Tail;
use unsynced::Unsynced;

/// The size of the read cache.
const CACHE: usize = 64 * 1024 * 1024;

/// Single values: the vote, the last applied entry, the members of the group.
const NOTES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("notes");

/// Why an operation on the file failed.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The file, and how to access it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    db: Arc<Database>,
    /// The directory for snapshots that are being built, sent or received. `None` if there is no disk, as in a
    /// simulated world, where no thread may block.
    dir: Option<Arc<Path>>,
    /// Locked only to add or to take entries.
    tail: Arc<Mutex<Tail>>,
    unsynced: Arc<Unsynced>,
    /// The syncs that no caller waits for.
    syncs: TaskTracker,
}

impl Store {
    /// Opens the store in a directory, which is created if it does not exist.
    ///
    /// # Errors
    /// The file cannot be opened, is open already, or is not such a store.
    pub fn open(dir: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let path = dir.join("store.redb");
        let db = Database::builder().set_cache_size(CACHE).create(&path);
        let db = db.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        // No other process has the store open, so these files belong to one that was killed.
        scratch::remove_all(dir)?;
        Ok(Self::of(db, Some(dir.into())))
    }

    /// Opens the store on any other backend, as in a simulated world: nothing blocks there, and snapshots are kept in
    /// memory.
    ///
    /// # Errors
    /// The backend cannot be read, or does not contain such a store.
    pub fn over(backend: impl StorageBackend) -> io::Result<Self> {
        let db = Database::builder().set_cache_size(CACHE).create_with_backend(backend);
        Ok(Self::of(db.map_err(io::Error::other)?, None))
    }

    fn of(db: Database, dir: Option<Arc<Path>>) -> Self {
        Self { db: Arc::new(db), dir, tail: Arc::default(), unsynced: Arc::default(), syncs: TaskTracker::new() }
    }

    /// The log and the state machine that Raft needs.
    #[must_use]
    pub fn halves(&self) -> (Log, Machine) {
        (Log::new(self.clone()), Machine::new(self.clone()))
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns once all appended entries are on the disk.
    async fn sync(&self) -> io::Result<()> {
        let unsynced = Arc::clone(&self.unsynced);
        self.run(move |db| unsynced.sync(db)).await
    }

    /// Begins the same on another thread. Raft learns the outcome through the callbacks of its appends.
    fn begin_sync(&self) {
        let (db, unsynced) = (Arc::clone(&self.db), Arc::clone(&self.unsynced));
        self.syncs.spawn_blocking(move || unsynced.sync(&db));
    }

    /// Waits for those threads, which keep the file open. Call it when Raft has ended.
    async fn finish_syncs(&self) {
        self.syncs.close();
        self.syncs.wait().await;
    }

    /// Works on the file, on a thread that may block.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Database) -> Result<T, Failure> + Send + 'static,
    ) -> io::Result<T> {
        let done = if self.dir.is_some() {
            let db = Arc::clone(&self.db);
            tokio::task::spawn_blocking(move || work(&db)).await.unwrap_or_else(|panicked| Err(panicked.into()))
        } else {
            work(&self.db)
        };
        done.map_err(io::Error::other)
    }

    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReadTransaction) -> Result<T, Failure> + Send + 'static,
    ) -> io::Result<T> {
        self.run(move |db| work(&db.begin_read()?)).await
    }

    async fn write<T: Send + 'static>(
        &self,
        durability: Durability,
        work: impl FnOnce(&WriteTransaction) -> Result<T, Failure> + Send + 'static,
    ) -> io::Result<T> {
        let write = move |db: &Database| {
            let mut transaction = db.begin_write()?;
            transaction.set_durability(durability)?;
            let done = work(&transaction)?;
            transaction.commit()?;
            Ok(done)
        };
        self.run(write).await
    }
}

fn read_record<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Failure> {
    postcard::from_bytes(bytes).map_err(|error| format!("a record is damaged: {error:?}").into())
}

fn note<T: DeserializeOwned + Default>(transaction: &ReadTransaction, name: &str) -> Result<T, Failure> {
    let notes = match transaction.open_table(NOTES) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(T::default()),
        notes => notes?,
    };
    match notes.get(name)? {
        Some(bytes) => read_record(bytes.value()),
        None => Ok(T::default()),
    }
}

fn set_note(transaction: &WriteTransaction, name: &str, value: &impl Serialize) -> Result<(), Failure> {
    transaction.open_table(NOTES)?.insert(name, postcard::to_vec(value)?.as_slice())?;
    Ok(())
}
