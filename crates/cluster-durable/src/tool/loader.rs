//! Fills a staged group in batches, each of which is one bulk load and one commit.
//!
//! A batch is gathered before its transaction begins, so a slow pipe holds no lock.

use std::io;

use super::archive::Archive;
use super::group::Header;
use super::rows::{Item, Table};
use crate::store::sql::Dialect;

/// A batch of this size makes the commits' cost small, and holds SQLite's write lock for well under a second.
const BATCH_ROWS_MAX: usize = 20_000;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A message changes a random page in up to two indexes, and SQLite's log needs room for all pages of a batch.
const SQLITE_MESSAGES_MAX: usize = 5_000;

pub(super) struct Loader<'a> {
    archive: &'a Archive,
    group: u32,
    header: &'a Header,
    /// All are for one table.
    batch: Vec<Item>,
    bytes: usize,
}

impl<'a> Loader<'a> {
    pub(super) const fn new(archive: &'a Archive, group: u32, header: &'a Header) -> Self {
        Self { archive, group, header, batch: Vec::new(), bytes: 0 }
    }

    pub(super) async fn add(&mut self, item: Item) -> io::Result<()> {
        let rows_max = match (self.archive.dialect(), item.table()) {
            (Dialect::Sqlite, Table::Messages) => SQLITE_MESSAGES_MAX,
            _ => BATCH_ROWS_MAX,
        };
        let is_full = self.batch.len() >= rows_max || self.bytes >= BATCH_BYTES_MAX;
        if is_full || self.batch.first().is_some_and(|first| first.table() != item.table()) {
            // Unboxed, this rare call would enlarge the future that each row creates.
            Box::pin(self.flush()).await?;
        }
        self.bytes += item.bytes();
        self.batch.push(item);
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        let Some(table) = self.batch.first().map(Item::table) else { return Ok(()) };
        self.bytes = 0;
        self.archive.load(table, self.batch.drain(..).map(|item| item.into_row(self.group, self.header))).await
    }
}
