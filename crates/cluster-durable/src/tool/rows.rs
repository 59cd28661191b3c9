//! Converts between the rows of a group's three large tables and the items of an export.
//!
//! An [`Item`] names neither its group nor its shard, so an import can change the number of shards. The order of its
//! variants and fields is part of the file's format. Tables are read by keyset pagination on their primary keys.
//!
//! A *receipt* holds the reply to a request, under that request's id. It expires by its shard's own clock, so an export
//! has the time that remains. A *pointer* is a further row of that table, which leads from a key to a receipt. A
//! message's `due` is in milliseconds since 1970.

use bytes::Bytes;
use cluster_manager::shards::shard_of;
use serde::{Deserialize, Serialize};

use super::group::{Header, ShardRow};
use crate::store::sql::{Dialect, Row, Statement, Value};

/// An automatic id and a caller's own have this length, and a pointer ends with the id that it points to.
const ID_LEN: usize = 21;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    States,
    Receipts,
    Messages,
}

/// A row without its group and its shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    State { key: Bytes, body: Bytes },
    Receipt { id: Bytes, remaining_ms: u64, body: Bytes },
    Message { key: Bytes, due: u64, id: Bytes, failures: u32, body: Bytes },
}

impl Table {
    pub(super) const ALL: [Self; 3] = [Self::States, Self::Receipts, Self::Messages];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::States => "durable_states",
            Self::Receipts => "durable_receipts",
            Self::Messages => "durable_messages",
        }
    }

    /// The table's columns without the group. The columns of the primary key come first.
    pub(super) const fn columns(self) -> &'static str {
        match self {
            Self::States => "key, body",
            Self::Receipts => "id, shard, expires, body",
            Self::Messages => "shard, due, id, key, failures, body",
        }
    }

    /// Selects the group's rows behind `after`, in the order of the primary key.
    pub(super) fn select(self, dialect: Dialect, columns: &str, group: u32, after: Option<&Row>) -> Statement {
        // `+ 0` rules out the index by expiry, with which each page would sort all rows.
        let plus = if (self, dialect) == (Self::Receipts, Dialect::Postgres) { "+ 0" } else { "" };
        let select =
            Statement::new(&format!("SELECT {columns} FROM {} WHERE group_id {plus} = ?", self.name()), [group.into()]);
        let select = match (self, after) {
            (_, None) => select,
            (Self::States, Some(row)) => select.then("AND key > ?", [Value::Key(row.blob(0))]),
            (Self::Receipts, Some(row)) => select.then("AND id > ?", [row.blob(0).into()]),
            (Self::Messages, Some(row)) => select.then("AND (shard, due, id) > (?, ?, ?)", row.0[..3].to_vec()),
        };
        let order = match self {
            Self::States => "ORDER BY key",
            Self::Receipts => "ORDER BY id",
            Self::Messages => "ORDER BY shard, due, id",
        };
        select.then(order, [])
    }

    /// Converts a row with all its [columns](Self::columns).
    pub(super) fn item(self, row: &Row, shards: &[ShardRow]) -> Item {
        match self {
            Self::States => Item::State { key: row.blob(0), body: row.blob(1) },
            Self::Receipts => {
                let clock = shards.get(row.number(1) as usize).map_or(0, |shard| shard.head.clock);
                Item::Receipt { id: row.blob(0), remaining_ms: row.number(2).saturating_sub(clock), body: row.blob(3) }
            }
            Self::Messages => {
                let failures = row.number(4) as u32;
                Item::Message { key: row.blob(3), due: row.number(1), id: row.blob(2), failures, body: row.blob(5) }
            }
        }
    }
}

impl Item {
    /// The item's table, and the values of its [columns](Table::columns).
    fn into_row(self, &Header { shards, clock, .. }: &Header) -> (Table, Vec<Value>) {
        match self {
            Self::State { key, body } => (Table::States, vec![Value::Key(key), body.into()]),
            // A receipt is found by its id alone, so any shard can let it expire.
            Self::Receipt { id, remaining_ms, body } => {
                let shard = shard_of(&id[id.len().saturating_sub(ID_LEN)..], shards);
                (Table::Receipts, vec![id.into(), shard.into(), clock.saturating_add(remaining_ms).into(), body.into()])
            }
            Self::Message { key, due, id, failures, body } => {
                let shard = shard_of(&key, shards);
                (
                    Table::Messages,
                    vec![shard.into(), due.into(), id.into(), Value::Key(key), failures.into(), body.into()],
                )
            }
        }
    }
}

/// One `INSERT` for each table that gets any of the items.
pub(super) fn insertions(group: u32, header: &Header, items: Vec<Item>) -> Vec<Statement> {
    let mut statements = Table::ALL.map(|table| {
        Statement::new(&format!("INSERT INTO {} (group_id, {}) VALUES", table.name(), table.columns()), [])
    });
    for (table, values) in items.into_iter().map(|item| item.into_row(header)) {
        let statement = &mut statements[table as usize];
        let comma = if statement.values.is_empty() { "" } else { "," };
        let row = format!("{comma}({group}{})", ",?".repeat(values.len()));
        *statement = std::mem::take(statement).then(&row, values);
    }
    statements.into_iter().filter(|statement| !statement.values.is_empty()).collect()
}
