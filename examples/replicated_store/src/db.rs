//! One replica's data on disk.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use cluster_manager::HandlerError;
use cluster_replicas::{KeyFilter, LAYOUT_FILE};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

/// A counter and a value, which is `None` after a deletion. The greater pair wins, so the value breaks a tie.
pub(crate) type Versioned = (u64, Option<String>);

const VALUES: TableDefinition<'_, &str, Versioned> = TableDefinition::new("values");

#[derive(Clone)]
pub(crate) struct Db(Arc<Database>);

impl Db {
    pub(crate) fn open(directory: &Path) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        std::fs::create_dir_all(directory)?;
        let path = directory.join("data.redb");
        if directory.join(LAYOUT_FILE).exists() && !path.metadata().is_ok_and(|file| file.len() > 0) {
            return Err(format!("{} is lost: remove {LAYOUT_FILE}, and replace this store", path.display()).into());
        }
        let db = Database::create(path)?;
        let transaction = db.begin_write()?;
        transaction.open_table(VALUES)?;
        transaction.commit()?;
        Ok(Self(Arc::new(db)))
    }

    pub(crate) async fn get(self, key: String) -> Result<Versioned, HandlerError> {
        self.run(move |db| {
            let table = db.begin_read()?.open_table(VALUES)?;
            Ok(table.get(&*key)?.map(|held| held.value()).unwrap_or_default())
        })
        .await
    }

    /// Keeps the greater version, and returns once that is on disk.
    pub(crate) async fn merge(self, key: String, new: Versioned) -> Result<(), HandlerError> {
        self.run(move |db| {
            let transaction = db.begin_write()?;
            let mut table = transaction.open_table(VALUES)?;
            if table.get(&*key)?.is_none_or(|held| held.value() < new) {
                table.insert(&*key, new)?;
            }
            drop(table);
            Ok(transaction.commit()?)
        })
        .await
    }

    /// The first entry after a key, even if it is a deletion.
    pub(crate) async fn next(&self, after: Option<String>) -> Result<Option<(String, Versioned)>, HandlerError> {
        self.run(move |db| {
            let table = db.begin_read()?.open_table(VALUES)?;
            let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let entry = table.range((start, Bound::Unbounded))?.next().transpose()?;
            Ok(entry.map(|(key, held)| (key.value().to_owned(), held.value())))
        })
        .await
    }

    pub(crate) async fn remove(&self, keys: KeyFilter) -> Result<(), HandlerError> {
        self.run(move |db| {
            let transaction = db.begin_write()?;
            transaction.open_table(VALUES)?.retain(|key, _| !keys.contains(key))?;
            Ok(transaction.commit()?)
        })
        .await
    }

    /// redb blocks, so it runs on another thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Database) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, HandlerError> {
        let db = Arc::clone(&self.0);
        let done = tokio::task::spawn_blocking(move || work(&db)).await.map_err(std::io::Error::from)?;
        done.map_err(|error| HandlerError::failed(error.to_string()))
    }
}
