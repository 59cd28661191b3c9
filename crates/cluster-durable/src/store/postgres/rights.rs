//! Finds the rights that a node's user lacks, before the node serves.
//!
//! PostgreSQL checks a right only when a statement needs it, which may be days after a rollout has replaced the last node
//! that had it. The arbiter's own tables are left to `durable_arbitrate`, since nodes with voters need no right on them.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::schema::{self, Schema, texts};
use crate::store::{StoreError, StoreErrorKind};

/// "Tables and rights" in `docs/durable/databases.md` must grant these.
const TABLES: [(&str, &str); 7] = [
    ("durable_groups", "SELECT, INSERT"),
    ("durable_versions", "SELECT, INSERT"),
    ("durable_shards", "SELECT, INSERT, UPDATE"),
    ("durable_owners", "SELECT"),
    ("durable_states", "SELECT, INSERT, UPDATE, DELETE"),
    ("durable_receipts", "SELECT, INSERT, DELETE"),
    ("durable_messages", "SELECT, INSERT, DELETE"),
];

/// The routines that serve only a trigger or reports, and those that later migrations have superseded. The latter stay,
/// because a node of 0.9.0 does not start without them unless it may create them.
const NEVER_CALLED: [&str; 16] = [
    "durable_check_fence",
    "durable_commit",
    "durable_commit_all",
    "durable_commit_checked",
    "durable_commit_indexed",
    "durable_due",
    "durable_due_in_shard",
    "durable_due_pages",
    "durable_due_rows",
    "durable_due_within",
    "durable_find",
    "durable_guard_floors",
    "durable_json",
    "durable_read",
    "durable_read_within",
    "durable_text",
];

pub(super) async fn check(client: &Client, schema: &Schema) -> Result<(), StoreError> {
    let missing = texts(client, Some(schema), &query()).await?;
    if missing.is_empty() {
        return Ok(());
    }
    let mut error = StoreErrorKind::Denied.with(missing.join("; "));
    error.code = Some(SqlState::INSUFFICIENT_PRIVILEGE.code().to_owned());
    Err(error)
}

/// Asks for one sentence about each object, which begins as the server's own error would.
fn query() -> String {
    let tables = TABLES.map(|(table, rights)| format!("('{table}'::regclass, '{{{rights}}}'::text[])")).join(", ");
    let routines = Vec::from_iter(schema::objects().filter(|name| !NEVER_CALLED.contains(name))).join(",");
    // A right on single columns can suffice. `row_security.rs` checks the policies.
    format!(
        "WITH needed (relation, rights) AS (VALUES {tables})
        SELECT format('permission denied for table %s: run `GRANT %s ON %s.%1$s TO %4$I`',
                relname, string_agg(privilege, ', '), relnamespace::regnamespace, current_user)
            FROM needed JOIN pg_class ON oid = relation, unnest(rights) AS privilege
            WHERE NOT CASE privilege WHEN 'DELETE' THEN has_table_privilege(oid, privilege)
                ELSE has_any_column_privilege(oid, privilege) END
            GROUP BY relname, relnamespace
        UNION ALL SELECT format('permission denied for routines: run `GRANT EXECUTE ON ROUTINE %s TO %I`',
                string_agg(format('%s.%s', pronamespace::regnamespace, proname), ', ' ORDER BY proname), current_user)
            FROM pg_proc
            WHERE proname = ANY ('{{{routines}}}') AND pg_function_is_visible(oid)
                AND NOT has_function_privilege(oid, 'EXECUTE')
            HAVING count(*) > 0"
    )
}
