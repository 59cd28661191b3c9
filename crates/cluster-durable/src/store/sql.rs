//! The statements that only operators cause. They are rare, so PostgreSQL and SQLite share their text, and need no migration.

use std::io;

use super::{Bytes, Group, Message, Position, Selected, Selection, Store, async_trait};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Postgres,
    Sqlite,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Number(u64),
    Text(String),
    Blob(Bytes),
    /// It is text on SQLite, and bytes on PostgreSQL. Either returns it as a `Blob`.
    Key(Bytes),
}

/// Its text has a `?` for each value, and no other.
#[derive(Debug, Clone, Default)]
pub(crate) struct Statement {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
}

/// Its columns are numbers or blobs, and none is NULL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row(pub(crate) Vec<Value>);

#[async_trait]
pub(crate) trait Sql: Store {
    fn dialect(&self) -> Dialect;

    /// Runs the statements in one transaction, and returns the rows of each.
    async fn transact(&self, access: Access, statements: Vec<Statement>) -> io::Result<Vec<Vec<Row>>>;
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
}

impl Row {
    pub(crate) fn number(&self, column: usize) -> u64 {
        if let Some(Value::Number(number)) = self.0.get(column) { *number } else { 0 }
    }

    pub(crate) fn blob(&self, column: usize) -> Bytes {
        if let Some(Value::Blob(bytes)) = self.0.get(column) { bytes.clone() } else { Bytes::new() }
    }

    pub(crate) fn text(&self, column: usize) -> String {
        String::from_utf8_lossy(&self.blob(column)).into_owned()
    }
}

/// No index is kept for this, so it scans the group's messages unless it names a key, or shards and a time.
pub(super) async fn select_messages(store: &impl Sql, group: Group, selection: &Selection) -> io::Result<Selected> {
    let Selection { key, id, shards, due_by, only_failing, after, limit, wants_count } = selection.clone();
    let mut source = Statement::new("FROM durable_messages WHERE group_id = ?", [group.id.into()]);
    if let Some(key) = key {
        // The second condition lets PostgreSQL use its index by key.
        source = source.then("AND key = ? AND key >= ''", [Value::Key(key.into())]);
    }
    if let Some(id) = id {
        source = source.then("AND id = ?", [id.into()]);
    }
    if !shards.is_empty() {
        let listed = Vec::from_iter(shards.iter().map(u32::to_string)).join(", ");
        source = source.then(&format!("AND shard IN ({listed})"), []);
    }
    if let Some(time) = due_by {
        source = source.then("AND due <= ?", [time.into()]);
    }
    if only_failing {
        source = source.then("AND failures > 0", []);
    }
    let select = |columns| Statement::new(columns, []).then(&source.text, source.values.clone());
    let mut page = select("SELECT shard, due, id, key, failures, body");
    if let Some((due, id)) = after {
        page = page.then("AND (due, id) > (?, ?)", [due.into(), id.into()]);
    }
    let mut statements = vec![page.then("ORDER BY due, id LIMIT ?", [limit.into()])];
    statements.extend(wants_count.then(|| select("SELECT count(*)")));
    // The server should give up first, since a call that is dropped makes its store connect anew.
    let limits = store.dialect() == Dialect::Postgres;
    let limit = limits.then(|| Statement::new("SELECT set_config('statement_timeout', '4s', true)", []));
    let results = store.transact(Access::Read, limit.into_iter().chain(statements).collect()).await?;
    let mut results = results.into_iter().skip(limits.into());
    let message = |row: Row| Message {
        position: Position { shard: row.number(0) as u32, due: row.number(1), id: row.blob(2) },
        key: row.text(3),
        failures: row.number(4) as u32,
        body: row.blob(5),
    };
    let messages = results.next().into_iter().flatten().map(message).collect();
    Ok(Selected { messages, count: results.flatten().next().map(|row| row.number(0)) })
}
