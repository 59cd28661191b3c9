//! The `search_path` that a store finds at its start, and sets for each of its transactions.
//!
//! A session's own path cannot be trusted later. Behind a pooler, it is what another client has left, and `pg_dump`
//! leaves an empty one. A grant or a new schema can also put other tables ahead of those that a node has begun with.

use tokio_postgres::Client;

use super::schema::{self, Schema, texts};
use crate::store::StoreError;

/// The schemas of the path that have the tables.
const WITH_TABLES: &str = "SELECT nspname FROM pg_class, pg_namespace n
    WHERE relnamespace = n.oid AND relname = 'durable_format' AND nspname = ANY (current_schemas(false)) ORDER BY nspname";

#[derive(Clone)]
pub(super) struct SearchPath {
    /// The schema with the tables, with which the path begins.
    pub(super) schema: Schema,
    /// An expression that sets the path until the transaction ends. A pooler would pass a session's path to other clients.
    pub(super) setting: String,
}

impl SearchPath {
    /// Unless the URL has `chosen` a schema, the user's path follows the one that is found, because their triggers may need it.
    pub(super) async fn find(client: &Client, chosen: Option<Schema>, store: &str) -> Result<Self, StoreError> {
        if let Some(schema) = chosen {
            return Ok(Self::new(schema, None));
        }
        let (schema, _) = schema::find_in_path(client, store).await?;
        let query = format!("{} SELECT current_setting('search_path'); {WITH_TABLES}", schema::RESET_EMPTY_PATH);
        let mut rows = texts(client, None, &query).await?.into_iter();
        let users_path = rows.next().filter(|path| !path.trim().is_empty());
        let with_tables = Vec::from_iter(rows);
        if with_tables.len() > 1 {
            let problem = format!(
                "the schemas {with_tables:?} of the search_path all have the tables, and those in {schema} are used: add \
                 `schema=NAME` to the URL, so that all nodes use the same"
            );
            tracing::warn!(store, problem, "the store has several sets of tables");
        }
        Ok(Self::new(schema, users_path))
    }

    fn new(schema: Schema, rest: Option<String>) -> Self {
        let path = rest.map_or_else(|| schema.to_string(), |rest| format!("{schema}, {rest}"));
        let escaped = path.replace('\\', "\\\\").replace('\'', "''");
        Self { schema, setting: format!("set_config('search_path', E'{escaped}', true)") }
    }
}
