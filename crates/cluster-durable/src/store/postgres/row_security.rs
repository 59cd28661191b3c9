//! Makes an error of row security that hides all rows of a table from this user, which PostgreSQL does in silence.
//!
//! The routine `durable_check_policies` has the rule. The procedures for reads, commits and due messages call it only if
//! they have missed a row. The other calls do not grow with the load, and run it first.

/// Fails if the tables that decide on migrations are hidden, since they would look new or damaged. The routine may not
/// exist yet, so this repeats its rule for `SELECT`.
pub(super) const CHECK_CATALOG: &str = "DO $$ DECLARE _closed text := (
        SELECT string_agg(format(
            'row-level security closes table %s to SELECT: add a policy for %I, as with `CREATE POLICY %I ON %I.%1$s TO %2$I USING (true)`',
            relname, current_user, 'durable_' || current_user, nspname), '; ' ORDER BY relname)
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE nspname = current_schema() AND relname IN ('durable_format', 'durable_migrations', 'durable_groups', 'durable_shards')
            AND row_security_active(c.oid) AND NOT EXISTS (
                SELECT FROM pg_policy, unnest(polroles) AS grantee
                WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('r', '*') AND polqual IS NOT NULL
                    AND CASE grantee WHEN 0 THEN true ELSE pg_has_role(grantee, 'USAGE') END));
    BEGIN IF _closed IS NOT NULL THEN RAISE insufficient_privilege USING MESSAGE = _closed; END IF; END $$;";

/// Fails if any row security applies to the tables that the program `cluster-durable` uses. Even with a policy, it could
/// not know that a copy is whole.
#[cfg(feature = "tool")]
pub(super) const CHECK_EXEMPTION: &str = "DO $$ DECLARE _problem text := (
        SELECT format('row-level security applies to the user %I on %s, so it may not see all rows: run this as a user with BYPASSRLS, or as the owner of the tables%s',
            current_user, string_agg(relname, ', ' ORDER BY relname),
            ' after `' || string_agg(format('ALTER TABLE %I.%I NO FORCE ROW LEVEL SECURITY', nspname, relname), '; ')
                FILTER (WHERE relforcerowsecurity) || '`, which lets every reader of durable_json_states see all rows until you set FORCE again, unless it has security_invoker')
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE nspname = current_schema() AND row_security_active(c.oid) AND relname IN ('durable_groups', 'durable_versions',
            'durable_shards', 'durable_owners', 'durable_nodes', 'durable_states', 'durable_receipts', 'durable_messages')
        HAVING count(*) > 0);
    BEGIN IF _problem IS NOT NULL THEN RAISE insufficient_privilege USING MESSAGE = _problem; END IF; END $$";

/// An expression that is true, or else fails. It needs the store's `search_path`.
pub(super) fn check(schema: &impl std::fmt::Display, tables: &[&str]) -> String {
    format!("{schema}.durable_check_policies('{}')", tables.join("', '"))
}

/// The tables that a procedure's call checks first.
pub(super) fn tables_of(procedure: &str) -> &'static [&'static str] {
    match procedure {
        "durable_open" => &[
            "durable_groups",
            "durable_versions",
            "durable_shards",
            "durable_owners",
            "durable_states",
            "durable_receipts",
            "durable_messages",
        ],
        "durable_find_proven" => &["durable_groups", "durable_versions"],
        "durable_fence" => &["durable_shards", "durable_owners"],
        "durable_list" => &["durable_states"],
        "durable_sweep" => &["durable_receipts", "durable_shards"],
        "durable_due_packed" | "durable_inspect" => &["durable_messages"],
        "durable_arbitrate_packed" => &["durable_nodes", "durable_owners", "durable_revision"],
        _ => &[],
    }
}
