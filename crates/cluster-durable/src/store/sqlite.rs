//! A file that the processes of one machine share. Its one write lock cannot be taken from a stopped process.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Result, Row, TransactionBehavior, params};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{Bytes, Commit, Group, Head, Lookup, Message, Position, Store, async_trait, check_format};

/// How many milliseconds a call waits for another process's lock.
const BUSY_WAITS_MAX: i32 = 4_000;

struct Sqlite {
    writer: Session,
    reader: Session,
}

struct Session {
    connection: Arc<Mutex<Connection>>,
    behavior: TransactionBehavior,
}

pub(super) async fn connect(path: &str) -> io::Result<Arc<dyn Store>> {
    let opened = async {
        if matches!(path, "" | ":memory:") || path.contains('?') {
            return Err(io::Error::other("name a file, without options"));
        }
        let writer = Session::open(path, TransactionBehavior::Immediate).await?;
        check_format(writer.transact(create_tables).await?)?;
        Ok(Sqlite { writer, reader: Session::open(path, TransactionBehavior::Deferred).await? })
    };
    Ok(Arc::new(opened.await.map_err(|error| io::Error::other(format!("SQLite at {path:?}: {error}")))?))
}

/// SQLite's own handler backs off to 100 ms, so a busy writer would starve the other processes.
#[expect(clippy::disallowed_methods, reason = "a lock on a file can only be polled")]
fn wait_for_lock(waits: i32) -> bool {
    std::thread::sleep(Duration::from_millis(1));
    waits < BUSY_WAITS_MAX
}

fn open_file(path: &str) -> Result<Connection> {
    let mut connection = Connection::open(path)?;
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
    Ok(connection)
}

impl Session {
    async fn open(path: &str, behavior: TransactionBehavior) -> io::Result<Self> {
        let path = path.to_owned();
        let connection = spawn_blocking(move || open_file(&path)).await?.map_err(io::Error::other)?;
        Ok(Self { connection: Arc::new(Mutex::new(connection)), behavior })
    }

    async fn transact<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Connection) -> Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut connection = Arc::clone(&self.connection).lock_owned().await;
        let behavior = self.behavior;
        let ended = spawn_blocking(move || {
            let transaction = connection.transaction_with_behavior(behavior)?;
            let result = run(&transaction)?;
            transaction.commit().map(|()| result)
        });
        ended.await?.map_err(|error| io::Error::other(error.to_string()))
    }
}

fn create_tables(db: &Connection) -> Result<i32> {
    // A query, because the connection's copy of the schema may be older than another process's tables.
    if !db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'durable_format'")?.exists([])? {
        db.execute_batch(include_str!("sqlite/schema.sql"))?;
    }
    db.query_row("SELECT version FROM durable_format", [], |row| row.get(0))
}

fn open_group(db: &Connection, name: &str, shards: u32, origin: u64) -> Result<Group> {
    let is_new = db.execute("INSERT OR IGNORE INTO durable_groups VALUES (NULL, ?, ?, ?)", (name, shards, origin))? > 0;
    let group = db.query_row("SELECT id, shards, origin FROM durable_groups WHERE name = ?", [name], |row| {
        Ok(Group { id: row.get(0)?, shards: row.get(1)?, origin: row.get(2)? })
    })?;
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
        .query_row((group.id, shard), |row| Ok(Head { token: row.get(0)?, sequence: row.get(1)?, clock: row.get(2)? }))
}

fn set_head(db: &Connection, group: Group, shard: u32, head: Head) -> Result<usize> {
    db.prepare_cached("UPDATE durable_shards SET token = ?, sequence = ?, clock = ? WHERE group_id = ? AND shard = ?")?
        .execute((head.token, head.sequence, head.clock, group.id, shard))
}

fn blob(row: &Row<'_>, column: usize) -> Result<Bytes> {
    row.get::<_, Vec<u8>>(column).map(Bytes::from)
}

fn read(db: &Connection, group: Group, lookup: &Lookup) -> Result<Option<Bytes>> {
    let found = match lookup {
        Lookup::State(key) => db
            .prepare_cached("SELECT body FROM durable_states WHERE group_id = ? AND key = ?")?
            .query_row((group.id, key), |row| blob(row, 0)),
        Lookup::Receipt(id) => db
            .prepare_cached("SELECT body FROM durable_receipts WHERE group_id = ? AND id = ?")?
            .query_row((group.id, &id[..]), |row| blob(row, 0)),
    };
    found.optional()
}

fn apply(db: &Connection, group: Group, commit: &Commit) -> Result<Head> {
    let before = head(db, group, commit.shard)?;
    if before.token != commit.head.token || before.sequence != commit.expected {
        return Ok(before);
    }
    set_head(db, group, commit.shard, commit.head)?;
    for (key, state) in &commit.states {
        match state {
            Some(state) => db
                .prepare_cached("INSERT INTO durable_states VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET body = ?3")?
                .execute((group.id, key, &state[..]))?,
            None => db
                .prepare_cached("DELETE FROM durable_states WHERE group_id = ? AND key = ?")?
                .execute((group.id, key))?,
        };
    }
    for (id, receipt) in &commit.receipts {
        let row = params![group.id, &id[..], commit.shard, receipt.expires, &receipt.body[..]];
        db.prepare_cached("INSERT INTO durable_receipts VALUES (?, ?, ?, ?, ?)")?.execute(row)?;
    }
    for at in &commit.consumed {
        db.prepare_cached("DELETE FROM durable_messages WHERE group_id = ? AND shard = ? AND due = ? AND id = ?")?
            .execute((group.id, at.shard, at.due, &at.id[..]))?;
    }
    for Message { position: at, key, failures, body } in &commit.sent {
        let row = params![group.id, at.shard, at.due, &at.id[..], key, failures, &body[..]];
        db.prepare_cached("INSERT INTO durable_messages VALUES (?, ?, ?, ?, ?, ?, ?)")?.execute(row)?;
    }
    Ok(commit.head)
}

fn due(db: &Connection, group: Group, after: &[Position], now: u64, limit: u32) -> Result<Vec<Message>> {
    let mut select = db.prepare_cached(
        "SELECT due, id, key, failures, body FROM durable_messages
         WHERE group_id = ? AND shard = ? AND (due, id) > (?, ?) AND due <= ? ORDER BY due, id LIMIT ?",
    )?;
    let mut messages = Vec::new();
    for at in after {
        let mut rows = select.query((group.id, at.shard, at.due, &at.id[..], now, limit))?;
        while let Some(row) = rows.next()? {
            let position = Position { shard: at.shard, due: row.get(0)?, id: blob(row, 1)? };
            messages.push(Message { position, key: row.get(2)?, failures: row.get(3)?, body: blob(row, 4)? });
        }
    }
    Ok(messages)
}

fn expire(db: &Connection, group: Group, shards: &[u32], limit: u32) -> Result<u32> {
    let mut delete = db.prepare_cached(
        "DELETE FROM durable_receipts WHERE rowid IN
         (SELECT rowid FROM durable_receipts WHERE group_id = ? AND shard = ? AND expires < ? LIMIT ?)",
    )?;
    let mut count = 0;
    for &shard in shards {
        count += delete.execute((group.id, shard, head(db, group, shard)?.clock, limit - count))? as u32;
    }
    Ok(count)
}

#[async_trait]
impl Store for Sqlite {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        let name = name.to_owned();
        self.writer.transact(move |db| open_group(db, &name, shards, origin)).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        let fence = move |db: &Connection| {
            let before = head(db, group, shard)?;
            set_head(db, group, shard, Head { token: before.token.max(token), ..before })?;
            Ok(before)
        };
        self.writer.transact(fence).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        let lookups = lookups.to_vec();
        self.reader.transact(move |db| lookups.iter().map(|lookup| read(db, group, lookup)).collect()).await
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let commits = commits.to_vec();
        self.writer.transact(move |db| commits.iter().map(|commit| apply(db, group, commit)).collect()).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        let after = after.to_vec();
        self.reader.transact(move |db| due(db, group, &after, now, limit)).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let shards = shards.to_vec();
        self.writer.transact(move |db| expire(db, group, &shards, limit)).await
    }
}
