//! Decides which schema migrations a database needs, from its catalog. This file does no I/O.
//!
//! Each migration only adds, and can be run again. So a lost routine is repaired by repeating its migration. A lost
//! table of data is an error instead, because an empty one in its place would hide the loss.
//!
//! To add a migration, put its file into `migrations/postgres` or `migrations/sqlite`, and append it to `MIGRATIONS` in
//! `postgres/schema.rs` or `sqlite.rs`. The file must insert its own number into `durable_migrations`.

use std::collections::BTreeSet;

use super::{StoreError, StoreErrorKind};

/// The table that records the migrations. It holds no data of users, so it can be made again.
const RECORD: &str = "durable_migrations";

const TO_RESTORE: &str = "restore a whole backup; to begin empty instead, drop all views, tables, sequences and routines whose names begin with `durable_`";

/// Whether the caller means to create a store. Otherwise a new one may mean a wrong URL, and gets a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewStore {
    #[cfg_attr(not(feature = "tool"), expect(dead_code, reason = "only the program creates stores on purpose"))]
    Expected,
    Unexpected,
}

pub(super) struct Migration {
    /// The file's name, which begins with the migration's number.
    pub(super) file: &'static str,
    pub(super) sql: &'static str,
}

impl Migration {
    pub(super) fn number(&self) -> u32 {
        self.file[..4].parse().expect("its name begins with four digits")
    }

    /// The name after `prefix` in each line that begins with it. A `CREATE` that is indented or worded otherwise is
    /// missed.
    fn created(&self, prefix: &'static str) -> impl Iterator<Item = &'static str> {
        self.sql.lines().filter_map(move |line| line.strip_prefix(prefix)?.split([' ', '(', ';']).next())
    }

    fn tables(&self) -> impl Iterator<Item = &'static str> {
        self.created("CREATE TABLE IF NOT EXISTS ")
    }

    /// The names of the migration's tables, and then of its routines, views and sequences.
    pub(super) fn objects(&self) -> impl Iterator<Item = &'static str> {
        let prefixes = [
            "CREATE OR REPLACE FUNCTION ",
            "CREATE OR REPLACE PROCEDURE ",
            "CREATE OR REPLACE VIEW ",
            "CREATE SEQUENCE IF NOT EXISTS ",
        ];
        self.tables().chain(prefixes.into_iter().flat_map(|prefix| self.created(prefix)))
    }
}

/// The names of a database's tables and routines, and the rows of their [`query`](Self::query).
pub(super) struct Catalog(pub(super) BTreeSet<String>);

impl Catalog {
    fn has(&self, fact: &str) -> bool {
        self.0.contains(fact)
    }

    /// Whether the database has never been a store.
    pub(super) fn is_new(&self) -> bool {
        !self.has("format 1")
    }

    /// Asks what is in the tables that exist. Each row has one text.
    pub(super) fn query(&self) -> String {
        let mut parts = vec!["SELECT 'database'"];
        if self.has("durable_format") {
            parts.push("SELECT 'format ' || version FROM durable_format");
        }
        if self.has(RECORD) {
            parts.push("SELECT 'migration ' || number FROM durable_migrations");
        }
        if ["durable_groups", "durable_shards", "durable_states"].iter().all(|table| self.has(table)) {
            parts.extend([
                "SELECT 'groups' WHERE EXISTS (SELECT 1 FROM durable_groups)",
                "SELECT 'states without groups' WHERE NOT EXISTS (SELECT 1 FROM durable_groups)
                    AND EXISTS (SELECT 1 FROM durable_states)",
                "SELECT 'groups without shards' FROM durable_groups g
                    WHERE NOT EXISTS (SELECT 1 FROM durable_shards WHERE group_id = g.id)",
            ]);
        }
        parts.join(" UNION ALL ")
    }

    /// The migrations that are new to the database, or whose routines it has lost.
    pub(super) fn pending<'a>(&self, all: &'a [Migration]) -> Result<Vec<&'a Migration>, StoreError> {
        self.check(all).map_err(|why| StoreErrorKind::Schema.with(why))?;
        let is_whole =
            |migration: &Migration| self.records(migration) && migration.objects().all(|name| self.has(name));
        Ok(all.iter().filter(|migration| !is_whole(migration)).collect())
    }

    /// The highest recorded migration, if it is later than all of these.
    #[cfg(feature = "tool")]
    pub(super) fn later_than(&self, all: &[Migration]) -> Option<u32> {
        let recorded = self.0.iter().filter_map(|fact| fact.strip_prefix("migration ")?.parse::<u32>().ok());
        recorded.max().filter(|number| all.iter().all(|known| known.number() < *number))
    }

    /// Whether the migration is recorded as done. 0.5.0 ran the first one, and recorded only the format.
    pub(super) fn records(&self, migration: &Migration) -> bool {
        match migration.number() {
            1 => self.has("format 1"),
            number => self.has(&format!("migration {number}")),
        }
    }

    /// Refuses a newer format, and what a partial restore leaves behind.
    fn check(&self, all: &[Migration]) -> Result<(), String> {
        if let Some(format) =
            self.0.iter().filter_map(|fact| fact.strip_prefix("format ")).find(|format| *format != "1")
        {
            return Err(format!("its tables have format {format}, and this program knows only 1: upgrade the program"));
        }
        // Each migration rests on those before it.
        let has_left_a_trace =
            |migration: &Migration| self.records(migration) || migration.objects().any(|name| self.has(name));
        let applied = all.iter().rposition(has_left_a_trace).map_or(0, |last| last + 1);
        let lost =
            all[..applied].iter().flat_map(Migration::tables).filter(|table| *table != RECORD && !self.has(table));
        let lost = Vec::from_iter(lost);
        if !lost.is_empty() {
            return Err(format!("it has only some of its tables, and lacks {}: {TO_RESTORE}", lost.join(", ")));
        }
        let emptied = [
            ("durable_format", self.has("groups") && !self.has("format 1")),
            ("durable_groups", self.has("states without groups")),
            ("durable_shards", self.has("groups without shards")),
        ];
        match emptied.iter().find(|(_, is_emptied)| *is_emptied) {
            Some((table, _)) => Err(format!("it has data, but the rows of {table} are missing: {TO_RESTORE}")),
            None => Ok(()),
        }
    }
}
