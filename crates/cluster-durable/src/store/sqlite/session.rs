//! The session of the program `cluster-durable` on SQLite. `store/session.rs` has each method's contract.
//!
//! Its calls block, because that program has nothing else to do meanwhile.

use std::io;
use std::path::Path;

use rusqlite::{Connection, params_from_iter};

use super::file::{self, Files, Url};
use super::reading::{self, Stamp};
use super::{MIGRATIONS, catalog, describe, migrate, open_file, path_of, room, statements};
use crate::store::migrations::NewStore;
use crate::store::sql::{Purpose, Row, Statement, Survey, Transaction};
use crate::store::{StoreError, StoreErrorKind};

pub(crate) struct Session {
    connection: Connection,
    /// Has the absolute path.
    url: Url,
    files: Files,
    /// Is there while the file is read without locks.
    stamp: Option<Stamp>,
}

impl Session {
    pub(crate) fn open(text: &str, purpose: Purpose) -> Result<(Self, Survey), StoreError> {
        let mut url = Url::parse(text)?;
        url.may_create &= purpose == Purpose::Create;
        // SQLite would open it for reading in silence, and leave behind a log that the service cannot write.
        if purpose != Purpose::Read && reading::is_read_only(Path::new(path_of(&url.path))) {
            let problem = "the file is read-only for this user: run this as the service's user, on a writable disk";
            return Err(StoreErrorKind::Denied.with(problem).at(&url.name()));
        }
        Self::survey(&url).map_err(|error| url.explain(error).at(&url.name()))
    }

    fn survey(url: &Url) -> Result<(Self, Survey), StoreError> {
        if matches!(path_of(&url.path), "" | ":memory:") {
            return Err(file::is_no_file());
        }
        let (connection, stamp) = if url.may_create {
            url.create_private().map_err(|error| StoreErrorKind::Invalid.with(error.to_string()))?;
            (open_file(url).map_err(describe)?, None)
        } else {
            reading::open(url)?
        };
        let path = connection.path().filter(|path| !path.is_empty()).ok_or_else(file::is_no_file)?.to_owned();
        let catalog = catalog(&connection).map_err(describe)?;
        catalog.pending(&MIGRATIONS)?;
        let files = Files::as_they_are(&path);
        let url = Url::of_existing(path);
        let later_migration = catalog.later_than(&MIGRATIONS);
        let survey = Survey { name: url.name(), is_ambiguous: false, later_migration, objects: catalog.0 };
        Ok((Self { connection, url, files, stamp }, survey))
    }

    fn named<T>(&self, outcome: rusqlite::Result<T>) -> io::Result<T> {
        // A file that has changed during a read without locks can look damaged.
        outcome.map_err(|error| self.check_stamp().err().unwrap_or_else(|| describe(error).at(&self.url.name()).into()))
    }

    fn check_stamp(&self) -> io::Result<()> {
        self.stamp.as_ref().map_or(Ok(()), Stamp::check).map_err(|error| error.at(&self.url.name()).into())
    }

    pub(crate) fn migrate(&mut self, new: NewStore) -> io::Result<()> {
        self.stamp = None;
        self.connection = self.named(open_file(&self.url))?;
        migrate(&mut self.connection, &self.url.path, new).map_err(|error| error.at(&self.url.name()))?;
        self.files = Files::as_they_are(&self.url.path);
        Ok(())
    }

    /// The file's one write lock serves for every kind of lock.
    pub(crate) fn begin(&self, kind: Transaction) -> io::Result<()> {
        self.execute(if kind == Transaction::Snapshot { "BEGIN" } else { "BEGIN IMMEDIATE" })
    }

    pub(crate) fn execute(&self, statements: &str) -> io::Result<()> {
        self.named(self.connection.execute_batch(statements))?;
        self.check_stamp()?;
        Ok(self.files.check()?)
    }

    pub(crate) fn query(&self, statement: &Statement) -> io::Result<Vec<Row>> {
        self.named(statements::run(&self.connection, statement))
    }

    pub(crate) async fn stream(&self, query: &str, mut each: impl AsyncFnMut(Row) -> io::Result<()>) -> io::Result<()> {
        let mut statement = self.named(self.connection.prepare(query))?;
        for row in self.named(statement.query_map([], statements::convert))? {
            each(self.named(row)?).await?;
        }
        Ok(())
    }

    pub(crate) fn load(&self, table: &str, columns: &str, rows: impl Iterator<Item = Row>) -> io::Result<()> {
        let slots = Vec::from_iter(columns.split(',').map(|_| "?")).join(", ");
        let mut insert =
            self.named(self.connection.prepare(&format!("INSERT INTO {table} ({columns}) VALUES ({slots})")))?;
        for Row(values) in rows {
            self.named(insert.execute(params_from_iter(values.iter().map(statements::parameter))))?;
        }
        Ok(room::check(&self.connection, &self.url.path).map_err(|error| error.at(&self.url.name()))?)
    }
}
