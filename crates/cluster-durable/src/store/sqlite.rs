//! The store on SQLite: a file in WAL mode, which the processes of one machine share.
//!
//! Each call is one transaction on a blocking thread, so a read sees its rows and their heads in one snapshot. A write
//! takes the file's one lock at its start, so it cannot fail halfway to upgrade a read lock. That lock cannot be taken
//! from a stopped process.
//!
//! A shard's *head* is its row in `durable_shards`: the owner's fencing token, a sequence that rises with each commit,
//! and the milliseconds for which it was served. [`Store`] has each method's contract. To change the tables, append a
//! file to `MIGRATIONS`, and never edit a released one.

mod arbiter;
mod commits;
mod file;
mod messages;
#[cfg(feature = "tool")]
mod reading;
#[cfg(feature = "tool")]
mod room;
#[cfg(feature = "tool")]
pub(super) mod session;
mod statements;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, Result, Row, TransactionBehavior};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::spawn_blocking;

use super::closure::HEAD_IS_GONE;
use super::migrations::{Catalog, Migration, NewStore};
use super::sql::{self, Dialect, Sql, Statement};
use super::{
    Bytes, Commit, Found, Group, Head, Heartbeat, Lookup, Now, Page, Polled, Position, Proven, Ruling, Scans, Selected,
    Selection, Store, StoreError, StoreErrorKind, async_trait, look_up_long_keys,
};
use file::{Files, Url};

/// How many milliseconds a call waits for another process's lock.
const BUSY_WAITS_MAX: i32 = 4_000;

/// A log that has grown behind a long reader is cut back to this. It is twice the size at which SQLite makes a
/// checkpoint, so that the usual log is not cut and extended again and again.
const LOG_BYTES_KEPT: i64 = 8 * 1024 * 1024;

static MIGRATIONS: [Migration; 6] = [
    Migration { file: "0001_format_1.sql", sql: include_str!("../../migrations/sqlite/0001_format_1.sql") },
    Migration { file: "0002_migrations.sql", sql: include_str!("../../migrations/sqlite/0002_migrations.sql") },
    Migration { file: "0003_mailboxes.sql", sql: include_str!("../../migrations/sqlite/0003_mailboxes.sql") },
    Migration { file: "0004_arbiter.sql", sql: include_str!("../../migrations/sqlite/0004_arbiter.sql") },
    Migration { file: "0005_services.sql", sql: include_str!("../../migrations/sqlite/0005_services.sql") },
    Migration { file: "0006_named_timers.sql", sql: include_str!("../../migrations/sqlite/0006_named_timers.sql") },
];

struct Sqlite {
    url: Url,
    /// A lazy store leaves a missing file to its first use.
    sessions: OnceCell<Sessions>,
}

struct Sessions {
    writer: Session,
    reader: Session,
    /// An operator's scan must not hold up the reads of requests.
    scanner: Session,
}

/// A connection, which runs one transaction at a time.
struct Session {
    connection: Arc<Mutex<Connection>>,
    behavior: TransactionBehavior,
    /// Fails a call if the database's files have been deleted or replaced since they were opened.
    files: Arc<Files>,
}

pub(super) async fn connect(text: &str, is_lazy: bool) -> Result<Arc<dyn Sql>, StoreError> {
    let store = Sqlite { url: Url::parse(text)?, sessions: OnceCell::new() };
    if !(is_lazy && store.url.is_new()) {
        store.sessions().await?;
    }
    Ok(Arc::new(store))
}

impl Sqlite {
    /// Only the first call that succeeds opens the file.
    async fn sessions(&self) -> Result<&Sessions, StoreError> {
        let connect = || async {
            let url = self.url.clone();
            let log = tracing::dispatcher::get_default(Clone::clone);
            let opened = spawn_blocking(move || tracing::dispatcher::with_default(&log, || open(&url))).await;
            let opened = opened.unwrap_or_else(|error| Err(StoreErrorKind::Other.with(error.to_string())));
            opened.map_err(|error| error.at(&self.url.name()))
        };
        self.sessions.get_or_try_init(connect).await
    }
}

#[cfg(any(feature = "node", feature = "tool"))]
pub(super) fn path_of(text: &str) -> &str {
    let path = text.split_once('?').map_or(text, |(path, _)| path);
    path.strip_prefix("file:").unwrap_or(path)
}

fn open(url: &Url) -> Result<Sessions, StoreError> {
    // If this fails, so does SQLite, and its error is explained.
    let _ = url.create_private();
    let mut writer = open_file(url).map_err(|error| url.explain(describe(error)))?;
    let path = writer.path().filter(|path| !path.is_empty()).ok_or_else(file::is_no_file)?.to_owned();
    migrate(&mut writer, &path, NewStore::Unexpected)?;
    let files = Arc::new(Files::as_they_are(&path));
    let session = |connection, behavior| Session {
        connection: Arc::new(Mutex::new(connection)),
        behavior,
        files: Arc::clone(&files),
    };
    let reader = open_file(url).map_err(describe)?;
    tracing::info!(file = path, "the store is SQLite");
    Ok(Sessions {
        writer: session(writer, TransactionBehavior::Immediate),
        reader: session(reader, TransactionBehavior::Deferred),
        scanner: session(open_file(url).map_err(describe)?, TransactionBehavior::Deferred),
    })
}

fn describe(error: rusqlite::Error) -> StoreError {
    let kind = match error.sqlite_error_code() {
        Some(ErrorCode::CannotOpen | ErrorCode::NotADatabase) => StoreErrorKind::Invalid,
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => StoreErrorKind::Unavailable,
        Some(ErrorCode::ReadOnly | ErrorCode::PermissionDenied) => StoreErrorKind::Denied,
        Some(ErrorCode::DatabaseCorrupt) => StoreErrorKind::Schema,
        _ => StoreErrorKind::Other,
    };
    let mut described = kind.with(error.to_string());
    described.code = error.sqlite_error().map(|cause| cause.extended_code.to_string());
    // The calls insist only on the rows of a group and of its shards.
    if matches!(error, rusqlite::Error::QueryReturnedNoRows) { described.advising(HEAD_IS_GONE) } else { described }
}

/// SQLite's own handler backs off to 100 ms, so a busy writer would starve the other processes.
#[expect(clippy::disallowed_methods, reason = "a lock on a file can only be polled")]
fn wait_for_lock(waits: i32) -> bool {
    std::thread::sleep(Duration::from_millis(1));
    waits < BUSY_WAITS_MAX
}

fn open_file(url: &Url) -> Result<Connection> {
    let mut flags = OpenFlags::default();
    flags.set(OpenFlags::SQLITE_OPEN_CREATE, url.may_create);
    let mut connection = Connection::open_with_flags(&url.path, flags)?;
    // A change of the journal's mode does not always call the handler.
    connection.busy_timeout(Duration::ZERO)?;
    let mut waits = 0;
    while let Err(error) =
        connection.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON")
    {
        if error.sqlite_error_code() != Some(ErrorCode::DatabaseBusy) || !wait_for_lock(waits) {
            return Err(error);
        }
        waits += 1;
    }
    connection.busy_handler(Some(wait_for_lock))?;
    connection.pragma_update(None, "journal_size_limit", LOG_BYTES_KEPT)?;
    connection.set_prepared_statement_cache_capacity(64);
    Ok(connection)
}

impl Session {
    async fn transact<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut connection = Arc::clone(&self.connection).lock_owned().await;
        let behavior = self.behavior;
        let files = Arc::clone(&self.files);
        let ended = spawn_blocking(move || {
            let transaction = connection.transaction_with_behavior(behavior).map_err(describe)?;
            let result = run(&transaction).map_err(describe)?;
            transaction.commit().map_err(describe)?;
            files.check().map(|()| result)
        });
        Ok(ended.await??)
    }
}

fn catalog(db: &Connection) -> Result<Catalog> {
    let texts = |query: &str| db.prepare(query)?.query_map([], |row| row.get(0))?.collect::<Result<Vec<String>>>();
    // The names come from a query, because the connection's copy of the schema may be older than another process's
    // tables.
    let names = texts("SELECT name FROM sqlite_schema WHERE name LIKE 'durable%'")?;
    let mut catalog = Catalog(names.into_iter().collect());
    catalog.0.extend(texts(&catalog.query())?);
    Ok(catalog)
}

fn migrate(db: &mut Connection, path: &str, new: NewStore) -> Result<(), StoreError> {
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate).map_err(describe)?;
    let catalog = catalog(&transaction).map_err(describe)?;
    let pending = catalog.pending(&MIGRATIONS)?;
    pending.iter().try_for_each(|migration| transaction.execute_batch(migration.sql)).map_err(describe)?;
    transaction.commit().map_err(describe)?;
    if let Some(last) = pending.last()
        && (!catalog.is_new() || new == NewStore::Unexpected)
    {
        tracing::warn!(file = path, is_new = catalog.is_new(), migration = last.file, "created tables in the store");
    }
    Ok(())
}

/// Not every version of the driver converts a `u64`.
fn number(row: &Row<'_>, column: usize) -> Result<u64> {
    row.get::<_, i64>(column).map(|number| number as u64)
}

fn open_group(db: &Connection, name: &str, shards: u32, origin: u64) -> Result<Group> {
    let row = (name, shards, origin as i64);
    let is_new = db.execute("INSERT OR IGNORE INTO durable_groups VALUES (NULL, ?, ?, ?)", row)? > 0;
    let (group, _version) = find_group(db, name)?;
    if is_new {
        let mut insert = db.prepare("INSERT INTO durable_shards VALUES (?, ?, 0, 0, 0)")?;
        for shard in 0..shards {
            insert.execute((group.id, shard))?;
        }
    }
    Ok(group)
}

fn head(db: &Connection, group: Group, shard: u32) -> Result<Head> {
    db.prepare_cached("SELECT token, sequence, clock FROM durable_shards WHERE group_id = ? AND shard = ?")?
        .query_row((group.id, shard), |row| {
            Ok(Head { token: number(row, 0)?, sequence: number(row, 1)?, clock: number(row, 2)? })
        })
}

fn heads(db: &Connection, group: Group, shards: impl Iterator<Item = u32>) -> Result<Vec<Head>> {
    shards.map(|shard| head(db, group, shard)).collect()
}

fn set_head(db: &Connection, group: Group, shard: u32, head: Head) -> Result<usize> {
    db.prepare_cached("UPDATE durable_shards SET token = ?, sequence = ?, clock = ? WHERE group_id = ? AND shard = ?")?
        .execute((head.token as i64, head.sequence as i64, head.clock as i64, group.id, shard))
}

fn blob(row: &Row<'_>, column: usize) -> Result<Bytes> {
    row.get::<_, Vec<u8>>(column).map(Bytes::from)
}

fn read(db: &Connection, group: Group, lookup: &Lookup, len_max: usize) -> Result<Found> {
    let found = |row: &Row<'_>| {
        let len = number(row, 0)? as usize;
        Ok(if len > len_max { Found::Length(len) } else { Found::Body(blob(row, 1)?) })
    };
    let len_max = i64::try_from(len_max).unwrap_or(i64::MAX);
    let (source, name): (_, &dyn rusqlite::ToSql) = match lookup {
        Lookup::State(key) => ("durable_states WHERE group_id = ? AND key = ?", key),
        Lookup::Receipt(id) => ("durable_receipts WHERE group_id = ? AND id = ?", &&id[..]),
    };
    let select = format!("SELECT length(body), iif(length(body) > ?, NULL, body) FROM {source}");
    let row = db.prepare_cached(&select)?.query_row((len_max, group.id, name), found);
    Ok(row.optional()?.unwrap_or(Found::Nothing))
}

#[expect(clippy::disallowed_methods, reason = "this is the store's clock, and the processes of one machine share it")]
fn clock() -> Option<u64> {
    SystemTime::now().duration_since(UNIX_EPOCH).ok().map(|since| since.as_millis() as u64)
}

/// The group, and the highest `Entity::VERSION` that has been committed to it.
fn find_group(db: &Connection, name: &str) -> Result<(Group, u32)> {
    let query =
        "SELECT id, shards, origin, (SELECT coalesce(max(version), 1) FROM durable_versions WHERE group_id = id)
        FROM durable_groups WHERE name = ?";
    let row =
        |row: &Row<'_>| Ok((Group { id: row.get(0)?, shards: row.get(1)?, origin: number(row, 2)? }, row.get(3)?));
    db.query_row(query, [name], row)
}

fn list(db: &Connection, group: Group, from: &str, limit: u32) -> Result<Vec<String>> {
    db.prepare_cached("SELECT key FROM durable_states WHERE group_id = ? AND key >= ? ORDER BY key LIMIT ?")?
        .query_map((group.id, from, limit), |row| row.get(0))?
        .collect()
}

fn expire(db: &Connection, group: Group, shards: &[u32], limit: u32) -> Result<u32> {
    let mut delete = db.prepare_cached(
        "DELETE FROM durable_receipts WHERE rowid IN
         (SELECT rowid FROM durable_receipts WHERE group_id = ? AND shard = ? AND expires < ? LIMIT ?)",
    )?;
    let mut count = 0;
    for &shard in shards {
        count += delete.execute((group.id, shard, head(db, group, shard)?.clock as i64, limit - count))? as u32;
    }
    Ok(count)
}

#[async_trait]
impl Sql for Sqlite {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    async fn transact(&self, all: Vec<Statement>) -> io::Result<Vec<Vec<sql::Row>>> {
        self.sessions()
            .await?
            .scanner
            .transact(move |db| all.iter().map(|statement| statements::run(db, statement)).collect())
            .await
    }
}

#[async_trait]
impl Store for Sqlite {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        let name = name.to_owned();
        self.sessions().await?.writer.transact(move |db| open_group(db, &name, shards, origin)).await
    }

    async fn expects_group(&self, name: &str) -> io::Result<bool> {
        if !self.sessions.initialized() && self.url.is_new() {
            return Err(StoreError::missing("the file does not exist").at(&self.url.name()).into());
        }
        sql::expects_group(self, name).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        let fence = move |db: &Connection| {
            let before = head(db, group, shard)?;
            set_head(db, group, shard, Head { token: before.token.max(token), ..before })?;
            Ok(before)
        };
        self.sessions().await?.writer.transact(fence).await
    }

    async fn read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        let shards = shards.to_vec();
        let lookups = lookups.to_vec();
        let find = move |db: &Connection| {
            let rows = lookups.iter().map(|lookup| read(db, group, lookup, len_max)).collect::<Result<_>>()?;
            Ok(Proven::new(rows, heads(db, group, shards.into_iter())?))
        };
        self.sessions().await?.reader.transact(find).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let commits = commits.to_vec();
        self.sessions()
            .await?
            .writer
            .transact(move |db| commits.iter().map(|commit| commits::apply(db, group, commit)).collect())
            .await
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let scans = scans.clone();
        let find = move |db: &Connection| {
            let pages =
                scans.scans.iter().map(|scan| messages::page(db, group, &scans, scan)).collect::<Result<_>>()?;
            Ok(Proven::new(pages, heads(db, group, scans.scans.iter().map(|scan| scan.after.shard))?))
        };
        self.sessions().await?.reader.transact(find).await
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let after = after.to_vec();
        let find = move |db: &Connection| {
            let first = after.iter().map(|(group, at)| messages::first(db, *group, at, now)).collect::<Result<_>>()?;
            Ok(Polled { first, clock: clock(), ..Polled::default() })
        };
        self.sessions().await?.reader.transact(find).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let shards = shards.to_vec();
        self.sessions().await?.writer.transact(move |db| expire(db, group, &shards, limit)).await
    }

    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>> {
        let name = name.to_owned();
        let found = self.sessions().await?.reader.transact(move |db| find_group(db, &name).optional()).await?;
        Ok(found.filter(|(group, _)| group.shards > 0))
    }

    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>> {
        let from = from.to_owned();
        self.sessions()
            .await?
            .reader
            .transact(move |db| Ok(Proven::new(list(db, group, &from, limit)?, vec![head(db, group, shard)?])))
            .await
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        sql::select_messages(self, group, selection).await
    }

    async fn has_withdrawn_group(&self, group: Group) -> io::Result<bool> {
        sql::has_withdrawn_group(self, group).await
    }

    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()> {
        look_up_long_keys(self, group).await
    }

    fn reconnect(&self) {}

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        let heartbeat = heartbeat.clone();
        self.sessions()
            .await?
            .writer
            .transact(move |db| arbiter::arbitrate(db, &heartbeat, clock().unwrap_or(0) * 1_000))
            .await
    }
}
