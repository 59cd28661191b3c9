//! Runs an operator's [`Statement`] on SQLite, and converts its values and rows.
//!
//! `store/sql.rs` builds the statements. Text comes back as a blob, and a NULL is an error. A new kind of [`Value`]
//! also needs `postgres/statements.rs`.

use rusqlite::types::{self, ValueRef};
use rusqlite::{Connection, Result, params_from_iter};

use crate::store::Bytes;
use crate::store::sql::{Row, Statement, Value};

pub(super) fn run(db: &Connection, Statement { text, values }: &Statement) -> Result<Vec<Row>> {
    db.prepare(text)?.query_map(params_from_iter(values.iter().map(parameter)), convert)?.collect()
}

pub(super) fn parameter(value: &Value) -> types::Value {
    match value {
        Value::Number(number) => types::Value::Integer(*number as i64),
        Value::Text(text) => types::Value::Text(text.clone()),
        Value::Key(key) => types::Value::Text(String::from_utf8_lossy(key).into_owned()),
        Value::Blob(bytes) => types::Value::Blob(bytes.to_vec()),
    }
}

pub(super) fn convert(row: &rusqlite::Row<'_>) -> Result<Row> {
    (0..row.as_ref().column_count()).map(|column| value(row, column)).collect::<Result<_>>().map(Row)
}

fn value(row: &rusqlite::Row<'_>, column: usize) -> Result<Value> {
    match row.get_ref(column)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Ok(Value::Blob(Bytes::copy_from_slice(bytes))),
        _ => super::number(row, column).map(Value::Number),
    }
}
