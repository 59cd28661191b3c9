//! Whole groups in a store.
//!
//! A *hidden* group has a name that no node accepts, and no shard. An import fills one, and then renames it and gives it its
//! shards. A removal hides its group, and then deletes the rows. So each takes effect in one short transaction. The row of a
//! removed group stays, because a node that was paused must not find another group under its id.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::in_words;

use super::failed;
use super::group::{Counts, GroupRow, Header, ShardRow};
use super::rows::Table;
use crate::store::calls::bounded_by;
use crate::store::sql::{Access, Dialect, Row, Sql, Statement, Value};
use crate::store::{self, Head, Options, StoreError, StoreErrorKind};

/// The timeout is long, because PostgreSQL counts or deletes all rows of a table in one statement.
const TIMEOUT: Duration = Duration::from_secs(1_800);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

const PAGE_ROWS_MAX: u32 = 2_000;
const PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The most rows that one statement deletes, which keeps each hold of SQLite's write lock short.
const DELETED_MAX: u32 = 5_000;

/// How many origins an import chooses from.
/// An *origin* is the number by which nodes tell apart groups of one name in different databases.
const ORIGINS: u64 = 1 << 20;

/// The first character of a hidden group's name.
const HIDDEN: char = '\u{1}';
const REMOVED: &str = "\u{1}removed ";

/// The first byte of the row that PostgreSQL keeps for an erasure that is not finished.
const ERASURE: u8 = 254;

pub(super) struct Archive(Arc<dyn Sql>);

fn importing(name: &str) -> String {
    format!("{HIDDEN}importing {name}")
}

/// Gives a hidden group the shard -1, because a node refuses a store in which a group has no row of a shard.
fn placeholder(name: &str) -> Statement {
    Statement::new(
        "INSERT INTO durable_shards SELECT id, -1, 0, 0, 0 FROM durable_groups WHERE name = ?",
        [name.into()],
    )
}

impl Archive {
    pub(super) async fn connect(url: &str, options: Options) -> io::Result<Self> {
        store::connect_sql(url, options).await.map(Self).map_err(|error| failed(in_words(&error)))
    }

    /// Connects without creating anything. A misspelt path or schema must not become an empty store.
    pub(super) async fn existing(url: &str) -> io::Result<Self> {
        let url = store::unquoted(url);
        let would_create = url.starts_with("sqlite:") && !url.contains('?');
        let url = if would_create { format!("{url}?mode=rw") } else { url.to_owned() };
        let Self(sql) = Self::connect(&url, Options::default().lazy()).await?;
        let probe = sql.transact(Access::Read, vec![Statement::new("SELECT 1 FROM durable_format", [])]);
        bounded_by(CONNECT_TIMEOUT, probe).await.map_err(|error| {
            let lacks_tables = StoreError::find(&error).is_some_and(|cause| cause.kind() == StoreErrorKind::Schema);
            let advice = "no node has used this database or schema";
            if lacks_tables { failed(format!("{}: {advice}", in_words(&error))) } else { error }
        })?;
        // This migrates the tables of an earlier version.
        bounded_by(TIMEOUT, sql.find("")).await?;
        Ok(Self(sql))
    }

    /// Returns the rows of the last statement.
    async fn run(&self, access: Access, mut statements: Vec<Statement>) -> io::Result<Vec<Row>> {
        if self.0.dialect() == Dialect::Postgres {
            // `durable_begin` makes commits synchronous, and pages use their index whatever the statistics say.
            statements.insert(0, Statement::new("SELECT 1 FROM durable_begin()", []));
        }
        Ok(bounded_by(TIMEOUT, self.0.transact(access, statements)).await?.pop().unwrap_or_default())
    }

    async fn query(&self, statement: Statement) -> io::Result<Vec<Row>> {
        self.run(Access::Read, vec![statement]).await
    }

    pub(super) async fn write(&self, statements: Vec<Statement>) -> io::Result<Vec<Row>> {
        self.run(Access::Write, statements).await
    }

    /// All groups, including the hidden ones.
    async fn with_hidden(&self) -> io::Result<impl Iterator<Item = GroupRow>> {
        let select = "SELECT name, id, shards, origin, (SELECT coalesce(max(version), 1) FROM durable_versions WHERE group_id = id)
            FROM durable_groups ORDER BY name";
        Ok(self.query(Statement::new(select, [])).await?.into_iter().map(|row| GroupRow {
            name: row.text(0),
            id: row.number(1) as u32,
            shards: row.number(2) as u32,
            origin: row.number(3),
            version: row.number(4) as u32,
        }))
    }

    pub(super) async fn groups(&self) -> io::Result<Vec<GroupRow>> {
        Ok(self.with_hidden().await?.filter(|group| !group.name.starts_with(HIDDEN)).collect())
    }

    pub(super) async fn find(&self, name: &str) -> io::Result<GroupRow> {
        let groups = self.groups().await?;
        groups.iter().find(|group| group.name == name).cloned().ok_or_else(|| {
            let known = Vec::from_iter(groups.iter().map(|group| &group.name));
            failed(format!("the store has no group {:?}, only {known:?}", name.chars().take(80).collect::<String>()))
        })
    }

    /// The group's shards, in the order of their numbers.
    pub(super) async fn shards(&self, group: u32) -> io::Result<Vec<ShardRow>> {
        let select = "SELECT s.token, sequence, clock, CASE WHEN o.token IS NULL THEN 0 ELSE 1 END, coalesce(beat, 0)
            FROM durable_shards s LEFT JOIN durable_owners o USING (group_id, shard) LEFT JOIN durable_nodes n ON n.id = o.node
            WHERE s.group_id = ? ORDER BY s.shard";
        let shard = |row: Row| ShardRow {
            head: Head { token: row.number(0), sequence: row.number(1), clock: row.number(2) },
            is_store_arbiter: row.number(3) > 0,
            beat: row.number(4),
        };
        Ok(self.query(Statement::new(select, [group.into()])).await?.into_iter().map(shard).collect())
    }

    pub(super) async fn count(&self, group: u32) -> io::Result<Counts> {
        let counts =
            Table::ALL.map(|table| format!("(SELECT count(*) FROM {} WHERE group_id = {group})", table.name()));
        let rows = self.query(Statement::new(&format!("SELECT {}", counts.join(", ")), [])).await?;
        let [states, ids, messages] = [0, 1, 2].map(|column| rows.first().map_or(0, |row| row.number(column)));
        Ok(Counts { states, ids, messages })
    }

    /// The next page, unless the table has no more. It reads the lengths first, so that long bodies make a short page.
    pub(super) async fn read(&self, group: u32, table: Table, after: Option<&Row>) -> io::Result<Option<Vec<Row>>> {
        let select =
            |columns, limit: u32| table.select(self.0.dialect(), columns, group, after).then("LIMIT ?", [limit.into()]);
        let lengths = self.query(select("length(body)", PAGE_ROWS_MAX)).await?;
        let before = lengths.iter().scan(0, |sum, row| Some(std::mem::replace(sum, *sum + row.number(0))));
        let limit = before.take_while(|before| *before < PAGE_BYTES_MAX).count() as u32;
        let rows = self.query(select(table.columns(), limit)).await?;
        if table == Table::Receipts && rows.iter().any(|row| row.blob(0).first() == Some(&ERASURE)) {
            return Err(failed(
                "the erasure of a key is not finished: serve the group for another minute, and try again",
            ));
        }
        Ok(Some(rows).filter(|rows| !rows.is_empty()))
    }

    /// Returns the id of the hidden group. An earlier import of that name can no longer succeed.
    pub(super) async fn begin_import(&self, header: &Header) -> io::Result<u32> {
        self.abandon_import(&header.name, None).await?;
        let name = importing(&header.name);
        // If some nodes still use the old store, or another import, they notice by the origin. The lower one wins.
        let origin =
            header.origin.wrapping_sub(1 + RandomState::new().hash_one(&name) % ORIGINS.min(header.origin.max(1)));
        let values = [Value::from(&*name), origin.into()];
        let rows = self.write(vec![
            Statement::new("INSERT INTO durable_groups (name, shards, origin) VALUES (?, 0, ?)", values),
            placeholder(&name),
            Statement::new("SELECT id FROM durable_groups WHERE name = ?", [Value::from(&*name)]),
        ]);
        rows.await?.first().map(|row| row.number(0) as u32).ok_or_else(|| failed("the new group is not there"))
    }

    /// Leaves an import's rows to the sweep. Without an id, this ends whichever import of that name is under way.
    pub(super) async fn abandon_import(&self, name: &str, id: Option<u32>) -> io::Result<()> {
        let only = id.map(|id| format!("AND id = {id}")).unwrap_or_default();
        let rename = format!("UPDATE durable_groups SET name = ? || id WHERE name = ? {only}");
        self.write(vec![Statement::new(&rename, [REMOVED.into(), Value::Text(importing(name))])]).await.map(drop)
    }

    /// Gives an imported group its name and its shards in one transaction.
    pub(super) async fn publish(&self, id: u32, header: &Header) -> io::Result<()> {
        let Header { name, shards, version, token, sequence, clock, .. } = header;
        // Each statement after the first does nothing unless that has renamed the group.
        let renamed = format!("FROM durable_groups WHERE id = {id} AND shards > 0");
        let rename = format!("UPDATE durable_groups SET name = ?, shards = {shards} WHERE id = {id} AND name = ?");
        let mut texts = vec![
            format!("DELETE FROM durable_shards WHERE group_id IN (SELECT id {renamed})"),
            format!(
                "WITH RECURSIVE numbers (shard) AS (SELECT 0 UNION ALL SELECT shard + 1 FROM numbers WHERE shard + 1 < {shards})
                INSERT INTO durable_shards SELECT id, shard, {token}, {sequence}, {clock} FROM numbers, (SELECT id {renamed}) AS g"
            ),
            format!("INSERT INTO durable_versions SELECT id, {version} {renamed} AND {version} > 1"),
        ];
        texts.extend(header.is_store_arbiter.then(|| {
            format!("INSERT INTO durable_owners SELECT group_id, shard, NULL, token FROM durable_shards WHERE group_id = {id} AND shard >= 0")
        }));
        texts.push(format!("SELECT id {renamed}"));
        let rename = Statement::new(&rename, [Value::from(&**name), Value::Text(importing(name))]);
        let statements = std::iter::once(rename).chain(texts.iter().map(|text| Statement::new(text, [])));
        let advice = |error| {
            failed(format!("{}; if a node has created the group meanwhile, stop it and remove that", in_words(&error)))
        };
        if self.write(statements.collect()).await.map_err(advice)?.is_empty() {
            return Err(failed("another import or a removal of this group has begun meanwhile"));
        }
        Ok(())
    }

    /// Marks a group as removed. From then on no node can commit to the group, or send to it.
    pub(super) async fn hide(&self, id: u32) -> io::Result<()> {
        let name = format!("{REMOVED}{id}");
        let delete = |table| Statement::new(&format!("DELETE FROM {table} WHERE group_id = ?"), [id.into()]);
        let mut statements = Vec::from(["durable_owners", "durable_shards", "durable_versions"].map(delete));
        let rename = "UPDATE durable_groups SET name = ?, shards = 0 WHERE id = ?";
        statements.extend([Statement::new(rename, [Value::from(&*name), id.into()]), placeholder(&name)]);
        self.write(statements).await.map(drop)
    }

    /// Deletes the rows of all groups that were removed, or whose import was abandoned.
    pub(super) async fn sweep(&self) -> io::Result<()> {
        for GroupRow { id, .. } in self.with_hidden().await?.filter(|group| group.name.starts_with(REMOVED)) {
            for table in Table::ALL.map(Table::name) {
                let of_group = format!("FROM {table} WHERE group_id = {id}");
                let delete = match self.0.dialect() {
                    Dialect::Postgres => format!("DELETE {of_group}"),
                    Dialect::Sqlite => {
                        format!("DELETE FROM {table} WHERE rowid IN (SELECT rowid {of_group} LIMIT {DELETED_MAX})")
                    }
                };
                while !self.query(Statement::new(&format!("SELECT 1 {of_group} LIMIT 1"), [])).await?.is_empty() {
                    self.write(vec![Statement::new(&delete, [])]).await?;
                }
            }
        }
        Ok(())
    }
}
