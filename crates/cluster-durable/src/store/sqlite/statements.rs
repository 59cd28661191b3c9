//! Runs an operator's [`Statement`] on SQLite, and converts its values and rows.
//!
//! `store/sql.rs` builds the statements. Text comes back as a blob, and a NULL is an error. A new kind of [`Value`]
//! also needs `postgres/statements.rs`.

use rusqlite::types::{self, ValueRef};
use rusqlite::{Connection, Result, params_from_iter};

use crate::store::Bytes;
use crate::store::sql::{Row, Statement, Value};

pub(super) fn run(db: &Connection, Statement { text, values }: &Statement) -> Result<Vec<Row>> {
    let values = values.iter().map(|value| match value {
        Value::Number(number) => types::Value::Integer(*number as i64),
        Value::Text(text) => types::Value::Text(text.clone()),
        Value::Key(key) => types::Value::Text(String::from_utf8_lossy(key).into_owned()),
        Value::Blob(bytes) => types::Value::Blob(bytes.to_vec()),
    });
    let mut statement = db.prepare(text)?;
    let columns = statement.column_count();
    let row = |row: &rusqlite::Row<'_>| (0..columns).map(|column| value(row, column)).collect::<Result<_>>().map(Row);
    statement.query_map(params_from_iter(values), row)?.collect()
}

fn value(row: &rusqlite::Row<'_>, column: usize) -> Result<Value> {
    match row.get_ref(column)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Ok(Value::Blob(Bytes::copy_from_slice(bytes))),
        _ => super::number(row, column).map(Value::Number),
    }
}
