//! A small query builder for the statements that only operators and takeovers cause, and the listing of messages that
//! uses it.
//!
//! These statements are rare, so they are sent as text and need no migration. A text must be valid on both PostgreSQL
//! and SQLite, unless it asks for the [`Dialect`]. Keys, ids and names are always bound as values.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::closure::tombstone;
use super::{Bytes, Group, Head, Message, Position, Selected, Selection, Store, async_trait};

/// The name of the row that `cluster-durable init` adds to `durable_groups`. The store awaits a new service for as long as
/// that row is the newest. So any group that arrives uses it up, whichever release creates it, and needs no right to delete.
pub(crate) const INIT_MARK: &str = "\u{1}init";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Postgres,
    Sqlite,
}

/// What a session of the program `cluster-durable` is opened for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Nothing is written, not even the tables that an older store lacks.
    Read,
    /// The store must exist, so that a misspelt path or schema does not become an empty one.
    Change,
    /// A missing file of SQLite is created empty, and only its owner can read it.
    Create,
}

/// The kinds of transaction in a session of the program `cluster-durable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transaction {
    /// It only reads, and sees one moment.
    Snapshot,
    Write,
    /// Nobody else creates or renames a group meanwhile.
    LockNames,
    /// Nobody else creates, renames, fences or commits to a group meanwhile.
    LockCommits,
}

/// What such a session has found at its URL.
pub(crate) struct Survey {
    /// The file, or the server with the database and the schema.
    pub(crate) name: String,
    /// Whether a warning has said that the URL may have been meant for other tables.
    pub(crate) is_ambiguous: bool,
    /// The last migration of the store, if this program does not know it.
    pub(crate) later_migration: Option<u32>,
    /// Includes the names of the store's tables.
    pub(crate) objects: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Number(u64),
    Text(String),
    Blob(Bytes),
    /// A key is text on SQLite, and bytes on PostgreSQL. Either returns it as a `Blob`.
    Key(Bytes),
}

/// A statement whose text has a `?` for each value, and no other `?`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Statement {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
}

/// A row of a result. Its columns are numbers or blobs, and none is NULL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row(pub(crate) Vec<Value>);

/// A store that also runs statements.
#[async_trait]
pub(crate) trait Sql: Store {
    fn dialect(&self) -> Dialect;

    /// Runs statements that only read in one transaction, and returns the rows of each.
    async fn transact(&self, statements: Vec<Statement>) -> io::Result<Vec<Vec<Row>>>;
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::Blob(bytes)
    }
}

impl Statement {
    pub(crate) fn new(text: &str, values: impl IntoIterator<Item = Value>) -> Self {
        Self::default().then(text, values)
    }

    pub(crate) fn then(mut self, text: &str, values: impl IntoIterator<Item = Value>) -> Self {
        self.text += text;
        self.text.push(' ');
        self.values.extend(values);
        self
    }

    /// Makes this statement a subquery between two texts, which have no `?`.
    fn nested(self, before: &str, after: &str) -> Self {
        Self::new(&format!("{before} ({}) {after}", self.text), self.values)
    }
}

impl Row {
    pub(crate) fn number(&self, column: usize) -> u64 {
        if let Some(Value::Number(number)) = self.0.get(column) { *number } else { 0 }
    }

    pub(crate) fn blob(&self, column: usize) -> Bytes {
        if let Some(Value::Blob(bytes)) = self.0.get(column) { bytes.clone() } else { Bytes::new() }
    }

    /// As [`blob`](Self::blob), but leaves the column empty, which saves an allocation.
    pub(crate) fn take(&mut self, column: usize) -> Bytes {
        if let Some(Value::Blob(bytes)) = self.0.get_mut(column) { std::mem::take(bytes) } else { Bytes::new() }
    }

    pub(crate) fn text(&self, column: usize) -> String {
        String::from_utf8_lossy(&self.blob(column)).into_owned()
    }
}

/// Implements [`Store::expects_group`]. It is one statement, because another node may create the group at any moment.
pub(super) async fn expects_group(store: &impl Sql, name: &str) -> io::Result<bool> {
    let text = "SELECT id FROM durable_groups WHERE name = ? OR (name = ? AND id = (SELECT max(id) FROM durable_groups) \
                AND NOT EXISTS (SELECT 1 FROM durable_groups WHERE name = ?))";
    let names = [name.into(), INIT_MARK.into(), Value::Text(tombstone(name))];
    let rows = store.transact(vec![Statement::new(text, names)]).await?;
    Ok(rows.iter().any(|rows| !rows.is_empty()))
}

/// Implements [`Store::has_withdrawn_group`].
pub(super) async fn has_withdrawn_group(store: &impl Sql, group: Group) -> io::Result<bool> {
    let text = "SELECT id FROM durable_groups WHERE id = ? AND origin = ? AND shards = 0";
    let rows = store.transact(vec![Statement::new(text, [group.id.into(), group.origin.into()])]).await?;
    Ok(rows.iter().any(|rows| !rows.is_empty()))
}

/// Implements [`Store::messages`]. A first page that reaches no limit has all messages, which saves the query that
/// counts.
pub(super) async fn select_messages(store: &impl Sql, group: Group, selection: &Selection) -> io::Result<Selected> {
    let mut selected = if selection.limit == 0 { Selected::default() } else { page(store, group, selection).await? };
    let has_all = selection.after.is_none() && !selection.is_full(&selected.messages);
    selected.count = match (selection.wants_count, has_all) {
        (false, _) => None,
        (true, true) => Some(selected.messages.len() as u64),
        (true, false) => count(store, group, selection).await?,
    };
    Ok(selected)
}

async fn count(store: &impl Sql, group: Group, selection: &Selection) -> io::Result<Option<u64>> {
    let (plan, order) = if selection.key.is_some() { (Plan::ByKey, "ORDER BY due, id") } else { (Plan::Any, "") };
    let rows = select(store.dialect(), "1", group, selection).then(order, []);
    let mut answers = read(store, plan, vec![rows.nested("SELECT count(*) FROM", "selected")]).await?;
    Ok(answers.pop().unwrap_or_default().first().map(|row| row.number(0)))
}

/// Finds the first rows with their lengths, and reads only the bodies that a running total of those lengths admits.
async fn page(store: &impl Sql, group: Group, selection: &Selection) -> io::Result<Selected> {
    let mut rest = select(store.dialect(), "shard, due, id, key, failures, length(body) AS len", group, selection);
    if let Some((due, id)) = selection.after.clone() {
        rest = rest.then("AND (due, id) > (?, ?)", [due.into(), id.into()]);
    }
    let first_of = |rows: Statement| rows.then("ORDER BY due, id LIMIT ?", [selection.limit.into()]);
    let plan = match selection {
        Selection { key: Some(_), .. } => Plan::ByKey,
        // An owner asks for a short range of time, which spares it a scan of the table.
        Selection { id: None, only_failing: false, .. } | Selection { wants_heads: true, .. }
            if store.dialect() == Dialect::Postgres =>
        {
            Plan::ByShard
        }
        _ => Plan::Any,
    };
    if plan == Plan::ByShard {
        let shards = format!("SELECT head.* FROM generate_series(0, {} - 1) each_shard, LATERAL", group.shards);
        rest = first_of(rest.then("AND shard = each_shard", [])).nested(&shards, "head");
    }
    let totals = first_of(rest).nested("SELECT *, sum(len) OVER (ORDER BY due, id, shard) AS bytes FROM", "page");
    let same_row = format!("group_id = {} AND shard = m.shard AND due = m.due AND id = m.id", group.id);
    // An owner needs no bodies here, and one that is damaged must not keep it from listing the others.
    let (body, bytes_max) = match (selection.wants_heads, store.dialect()) {
        (true, Dialect::Postgres) => ("''::bytea".to_owned(), None),
        (true, _) => ("x''".to_owned(), None),
        (false, _) => (format!("(SELECT body FROM durable_messages WHERE {same_row})"), selection.bytes_max),
    };
    let columns = format!("shard, due, id, key, failures, {body}");
    let within = format!("m WHERE bytes - len < {} ORDER BY due, id", bytes_max.unwrap_or(usize::MAX));
    let heads = selection.wants_heads.then(|| {
        let text = format!(
            "SELECT shard, token, sequence, clock FROM durable_shards WHERE group_id = ? AND shard IN ({})",
            listed(&selection.shards)
        );
        Statement::new(&text, [group.id.into()])
    });
    let statements = heads.into_iter().chain([totals.nested(&format!("SELECT {columns} FROM"), &within)]);
    let mut answers = read(store, plan, statements.collect()).await?;
    let rows = answers.pop().unwrap_or_default();
    let head =
        |row: Row| (row.number(0) as u32, Head { token: row.number(1), sequence: row.number(2), clock: row.number(3) });
    let heads =
        answers.pop().filter(|_| selection.wants_heads).map(|rows| BTreeMap::from_iter(rows.into_iter().map(head)));
    let message = |row: Row| Message {
        position: Position { shard: row.number(0) as u32, due: row.number(1), id: row.blob(2) },
        key: row.text(3),
        failures: row.number(4) as u32,
        body: row.blob(5),
    };
    Ok(Selected { messages: rows.into_iter().map(message).collect(), count: None, heads })
}

fn listed(shards: &[u32]) -> String {
    Vec::from_iter(shards.iter().map(u32::to_string)).join(", ")
}

/// The plans that PostgreSQL may choose. Its statistics know nothing of a sudden backlog.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    /// A scan of the table is fastest if most rows are passed over.
    Any,
    /// The primary key has each shard's messages in order.
    ByShard,
    /// Only the index by key has a key's messages in order, so a statement that may not sort has to use it.
    ByKey,
}

/// The result ends with the rows of each statement.
async fn read(store: &impl Sql, plan: Plan, mut statements: Vec<Statement>) -> io::Result<Vec<Vec<Row>>> {
    // The server should give up first, since a call that is dropped makes its store connect anew.
    // Callers drop it after `calls::TIMEOUT`, which is 5 s.
    let mut settings = Statement::new("SELECT set_config('statement_timeout', '4s', true)", []);
    let disabled: &[&str] = match plan {
        Plan::Any => &[],
        Plan::ByShard => &["seqscan", "bitmapscan"],
        Plan::ByKey => &["seqscan", "bitmapscan", "sort"],
    };
    for method in disabled {
        settings = settings.then(&format!(", set_config('enable_{method}', 'off', true)"), []);
    }
    if store.dialect() == Dialect::Postgres {
        statements.insert(0, settings);
    }
    store.transact(statements).await
}

/// No index is kept for operators, so this statement scans the group's messages unless it names a key, or shards and a
/// time.
fn select(dialect: Dialect, columns: &str, group: Group, selection: &Selection) -> Statement {
    let Selection { key, id, shards, due_by, only_failing, .. } = selection.clone();
    let index = if dialect == Dialect::Sqlite && key.is_some() { "INDEXED BY durable_messages_by_key" } else { "" };
    let text = format!("SELECT {columns} FROM durable_messages {index} WHERE group_id = ?");
    let mut source = Statement::new(&text, [group.id.into()]);
    if let Some(key) = key {
        // The second condition lets PostgreSQL use its index by key.
        source = source.then("AND key = ? AND key >= ''", [Value::Key(key.into())]);
    }
    if let Some(id) = id {
        source = source.then("AND id = ?", [id.into()]);
    }
    if !shards.is_empty() {
        let listed = listed(&shards);
        let condition = match dialect {
            // `IN` with one shard becomes an equality, with which the primary key would have the order of `ByKey` too.
            Dialect::Postgres => format!("AND shard = ANY (ARRAY[{listed}])"),
            Dialect::Sqlite => format!("AND shard IN ({listed})"),
        };
        source = source.then(&condition, []);
    }
    if let Some(time) = due_by {
        source = source.then("AND due <= ?", [time.into()]);
    }
    if only_failing {
        source = source.then("AND failures > 0", []);
    }
    source
}
