//! Runs an operator's [`Statement`]s on PostgreSQL in one transaction.
//!
//! The statements are pipelined together with their `COMMIT`, so no lock waits for the client.

use futures_util::future::join_all;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::arguments::Arguments;
use super::errors::describe;
use super::row_security;
use super::search_path::SearchPath;
use crate::store::sql::{Row, Statement, Value};
use crate::store::{Bytes, StoreError};

/// Up to this number, `join_all` polls its futures in their order.
const STATEMENTS_MAX: usize = 30;

pub(super) async fn transact(
    client: &Client,
    path: &SearchPath,
    statements: Vec<Statement>,
) -> Result<Vec<Vec<Row>>, StoreError> {
    let check = row_security::check(&path.schema, &["durable_messages"]);
    // After a `DO`, a pooler that balances reads sends the rest to the primary.
    let begin = format!("BEGIN; DO $$ BEGIN END $$; SELECT {}; SET LOCAL jit = off; SELECT {check}", path.setting);
    // The driver sends each statement when it is first polled, and `join_all` polls a few futures in their order.
    assert!(statements.len() <= STATEMENTS_MAX);
    let all = join_all(Vec::from_iter(statements.into_iter().map(|statement| run(client, statement))));
    let (begun, results, ended) =
        tokio::join!(biased; client.batch_execute(&begin), all, client.batch_execute("COMMIT"));
    begun.map_err(describe)?;
    let rows = results.into_iter().collect::<Result<_, _>>()?;
    ended.map_err(describe).map(|()| rows)
}

pub(super) async fn run(client: &Client, Statement { text, values }: Statement) -> Result<Vec<Row>, StoreError> {
    let mut parts = text.split('?');
    let first = parts.next().unwrap_or_default().to_owned();
    let text = (1..).zip(parts).fold(first, |text, (number, part)| text + &format!("${number}{part}"));
    let arguments = values.iter().fold(Arguments::default(), |arguments, value| match value {
        Value::Number(number) => arguments.bigint(*number),
        Value::Text(text) => arguments.with(text, Type::TEXT),
        Value::Blob(bytes) | Value::Key(bytes) => arguments.with(&bytes[..], Type::BYTEA),
    });
    let typed = Vec::from_iter(arguments.0.iter().map(|(value, kind)| (&**value as _, kind.clone())));
    let rows = client.query_typed(&text, &typed).await.map_err(describe)?;
    rows.iter().map(convert).collect::<Result<_, _>>().map_err(describe)
}

pub(super) fn convert(row: &tokio_postgres::Row) -> Result<Row, tokio_postgres::Error> {
    (0..row.len()).map(|column| value(row, column)).collect::<Result<_, _>>().map(Row)
}

fn value(row: &tokio_postgres::Row, column: usize) -> Result<Value, tokio_postgres::Error> {
    Ok(match *row.columns()[column].type_() {
        Type::INT4 => Value::Number(row.try_get::<_, i32>(column)? as u64),
        Type::INT8 => Value::Number(row.try_get::<_, i64>(column)? as u64),
        Type::TEXT => Value::Blob(row.try_get::<_, String>(column)?.into()),
        _ => Value::Blob(Bytes::copy_from_slice(row.try_get(column)?)),
    })
}
