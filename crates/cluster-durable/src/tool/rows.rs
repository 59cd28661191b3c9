//! Converts between the rows of a group's three large tables and the items of an export.
//!
//! An [`Item`] names neither its group nor its shard, so an import can change the number of shards. The order of its
//! variants and fields is part of the file's format.
//!
//! A *receipt* holds the reply to a request, under that request's id. It expires by its shard's own clock, so an export
//! has the time that remains. A *pointer* is a further row of that table, which leads from a key to a receipt. A
//! message's `due` is in milliseconds since 1970.

use bytes::Bytes;
use cluster_manager::internal::shards::shard_of;
use serde::{Deserialize, Serialize};

use super::group::Header;
use crate::store::Head;
use crate::store::sql::{Row, Value};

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

    /// Selects from a group's rows in the order of the primary key, in which a database also inserts them fastest.
    /// `after` is SQLite's `rowid` of the last row to skip.
    pub(super) fn select(self, columns: &str, group: u32, after: Option<u64>) -> String {
        let table = self.name();
        let order = match self {
            Self::States => "key",
            Self::Receipts => "id",
            Self::Messages => "shard, due, id",
        };
        // Without the signs, SQLite would seek only by the first column.
        let last = format!("SELECT +{} FROM {table}", order.replace(' ', " +"));
        let rest = after.map(|rowid| format!("AND ({order}) > ({last} WHERE rowid = {rowid})")).unwrap_or_default();
        format!("SELECT {columns} FROM {table} WHERE group_id = {group} {rest} ORDER BY {order}")
    }

    /// Converts a row with all its [columns](Self::columns). `heads` has those of its group's shards.
    pub(super) fn item(self, mut row: Row, heads: &[Head]) -> Item {
        match self {
            Self::States => Item::State { key: row.take(0), body: row.take(1) },
            Self::Receipts => {
                let clock = heads.get(row.number(1) as usize).map_or(0, |head| head.clock);
                Item::Receipt { id: row.take(0), remaining_ms: row.number(2).saturating_sub(clock), body: row.take(3) }
            }
            Self::Messages => {
                let failures = row.number(4) as u32;
                Item::Message { key: row.take(3), due: row.number(1), id: row.take(2), failures, body: row.take(5) }
            }
        }
    }
}

impl Item {
    pub(super) const fn table(&self) -> Table {
        match self {
            Self::State { .. } => Table::States,
            Self::Receipt { .. } => Table::Receipts,
            Self::Message { .. } => Table::Messages,
        }
    }

    /// The length of its key, id and body.
    pub(super) const fn bytes(&self) -> usize {
        match self {
            Self::State { key, body } => key.len() + body.len(),
            Self::Receipt { id, body, .. } => id.len() + body.len(),
            Self::Message { key, id, body, .. } => key.len() + id.len() + body.len(),
        }
    }

    /// The group's id, and then the values of the table's [columns](Table::columns).
    pub(super) fn into_row(self, group: u32, &Header { shards, clock, .. }: &Header) -> Row {
        let group = group.into();
        Row(match self {
            Self::State { key, body } => vec![group, Value::Key(key), body.into()],
            // A receipt is found by its id alone, so any shard can let it expire.
            Self::Receipt { id, remaining_ms, body } => {
                let shard = shard_of(&id[id.len().saturating_sub(ID_LEN)..], shards);
                vec![group, id.into(), shard.into(), clock.saturating_add(remaining_ms).into(), body.into()]
            }
            Self::Message { key, due, id, failures, body } => {
                let shard = shard_of(&key, shards);
                vec![group, shard.into(), due.into(), id.into(), Value::Key(key), failures.into(), body.into()]
            }
        })
    }
}

/// The sum of items' hashes. It does not depend on their order, which another number of shards changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Digest(u128);

impl Digest {
    pub(super) fn add(&mut self, item: &Item) {
        let hash = blake3::hash(&postcard::to_vec(item).expect("it has only bytes and numbers"));
        self.0 = self.0.wrapping_add(u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")));
    }
}
