//! Runs the file that amends released objects in place. No node needs its changes, so a failure is only a warning.
//!
//! It is no migration, and runs at each start: row security can be enabled at any time, and a repair brings back a released routine.

use tokio_postgres::Client;

use super::{Schema, describe, in_transaction};
use crate::store::migrations::Catalog;

const SQL: &str = include_str!("../../../../migrations/postgres/0009_amendments.sql");

/// `found` is the catalog from before this start's migrations.
pub(super) async fn apply_or_warn(client: &Client, schema: &Schema, store: &str, found: &Catalog) {
    let is_view_new = if found.0.contains("durable_json_states") { "off" } else { "on" };
    let script = in_transaction(schema, "", &format!("SET LOCAL durable.is_view_new = '{is_view_new}'; {SQL}"));
    if let Err(error) = client.batch_execute(&script).await.map_err(describe) {
        let problem = format!("{error}: the next start tries again, or the schema's owner can run that file");
        tracing::warn!(store, problem, "0009_amendments.sql has failed");
    }
}
