//! What a start does about the view `durable_json_states`. No node needs the view, so its troubles are only warnings.

use tokio_postgres::Client;

use super::{MIGRATIONS, Schema, lock_holders, run_last_block, texts};
use crate::store::StoreError;
use crate::store::migrations::{Catalog, Migration};

/// The fact that migration 6 records if it has found the view locked, and has left it as it was.
const POSTPONED: &str = "migration -6";

/// The tables whose row security does not apply to a reader of the view, because the view runs as an owner who is exempt.
const BYPASSED: &str = "
    SELECT t.relname FROM pg_class v, pg_namespace n, pg_class t, pg_roles owner
    WHERE v.relname = 'durable_json_states' AND v.relnamespace = n.oid AND nspname = current_schema() AND owner.oid = v.relowner
        AND t.relname IN ('durable_groups', 'durable_states') AND t.relnamespace = n.oid AND t.relrowsecurity
        AND (rolsuper OR rolbypassrls OR pg_has_role(owner.oid, t.relowner, 'USAGE') AND NOT t.relforcerowsecurity)
        AND NOT EXISTS (SELECT FROM pg_options_to_table(v.reloptions)
            WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END)
    ORDER BY 1";

/// Whether migration 6 has yet to replace the view.
pub(super) fn is_postponed(catalog: &Catalog) -> bool {
    catalog.0.contains(POSTPONED)
}

/// Runs the last statement of migration 6 again, unless that migration is among those that have `just_run`.
pub(super) async fn replace_or_warn(client: &Client, schema: &Schema, store: &str, just_run: &[&Migration]) {
    let migration @ Migration { file, .. } = &MIGRATIONS[5];
    let stays_postponed = async {
        if just_run.iter().any(|migration| migration.file == *file) {
            return Ok(true);
        }
        run_last_block(client, schema, migration).await?;
        super::catalog(client, schema).await.map(|catalog| is_postponed(&catalog))
    };
    let cause = match stays_postponed.await {
        Ok(false) => return,
        Ok(true) => lock_holders(client, schema).await,
        Err(error) => format!(" ({error})"),
    };
    let problem = format!(
        "it could not be replaced{cause}: the next start tries again, or its owner can run the last statement of {file}"
    );
    tracing::warn!(store, problem, "the view durable_json_states still shows the old rows of moves");
}

/// For a view that the amendments have left: this user does not own it, it is locked, its owner has turned the option off, or the
/// server has no such option.
pub(super) async fn warn_if_row_security_is_bypassed(
    client: &Client,
    schema: &Schema,
    store: &str,
) -> Result<(), StoreError> {
    let tables = texts(client, Some(schema), BYPASSED).await?;
    if !tables.is_empty() {
        let problem = format!(
            "whoever may read it sees all rows of {}: unless you want that, have its owner \
             run `ALTER VIEW {schema}.durable_json_states SET (security_invoker = on)`, or before PostgreSQL 15 \
             revoke the rights on it",
            tables.join(" and ")
        );
        tracing::warn!(store, problem, "the view durable_json_states bypasses row security");
    }
    Ok(())
}
