//! The view `durable_json_states` obeys row security, on a real PostgreSQL of version 15 or later.

use std::collections::BTreeSet;

use cluster_durable::store;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::node::Log;

const OF_0_9_0: &str = concat!(
    include_str!("../../../../dev/stored/0.9.0/schema.sql"),
    include_str!("../../../../dev/stored/0.9.0/replicas.sql")
);

const READER: &str =
    "CREATE ROLE reports; GRANT SELECT ON durable_json_states, durable_states, durable_groups TO reports";
const SEES_STATES: &str = "SET ROLE reports; SELECT count(*) > 0 FROM durable_json_states";
const OPTIONS: &str = "SELECT reloptions FROM pg_class WHERE oid = 'durable_json_states'::regclass";
const IS_INVOKERS: &str = "{security_invoker=on}";

/// `None` if the server's views have no `security_invoker`.
async fn server_with(sql: &str) -> Option<Postgres> {
    let server = Postgres::new().await.unwrap();
    server.sql(sql).await.unwrap();
    let has_option = server.sql("SELECT current_setting('server_version_num')::int >= 150000").await.unwrap() == "t";
    if !has_option {
        outside_tools::report_missing("PostgreSQL 15 or later");
    }
    has_option.then_some(server)
}

/// As the owner of a managed schema does before each upgrade.
async fn run_files(server: &Postgres) {
    let dir = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/postgres")).unwrap();
    for path in BTreeSet::from_iter(dir.map(|file| file.unwrap().path())) {
        server.sql(&std::fs::read_to_string(path).unwrap()).await.unwrap();
    }
}

#[tokio::test]
async fn a_new_view_has_its_readers_rights_however_it_is_made() {
    skip_without!(POSTGRES);
    let Some(server) = server_with("SELECT").await else { return };
    run_files(&server).await;
    assert_eq!(server.sql(OPTIONS).await.unwrap(), IS_INVOKERS, "by the files");
    let empty = "DROP SCHEMA public CASCADE; CREATE SCHEMA public;";
    let before_the_view = format!("{empty} {}", include_str!("../../../../dev/stored/0.5.0/wallet.sql"));
    for before in [empty, &before_the_view, "DROP VIEW durable_json_states"] {
        server.sql(before).await.unwrap();
        store::connect(&server.url()).await.unwrap();
        assert_eq!(server.sql(OPTIONS).await.unwrap(), IS_INVOKERS, "{before:.60}");
    }
}

#[tokio::test]
async fn an_existing_view_keeps_its_readers_until_a_table_has_row_security() {
    skip_without!(POSTGRES);
    let Some(server) = server_with(&format!("{OF_0_9_0}; RESET ALL; {READER}")).await else { return };
    let identity = "SELECT 'durable_json_states'::regclass::oid, max(number) FROM durable_migrations";
    let before = server.sql(identity).await.unwrap();
    store::connect(&server.url()).await.unwrap();
    run_files(&server).await;
    assert_eq!(server.sql(OPTIONS).await.unwrap(), "");
    for table in ["durable_states", "durable_groups"] {
        server.sql(&format!("ALTER TABLE {table} ENABLE ROW LEVEL SECURITY")).await.unwrap();
        assert_eq!(server.sql(SEES_STATES).await.unwrap(), "t");
        store::connect(&server.url()).await.unwrap();
        assert_eq!(server.sql(SEES_STATES).await.unwrap(), "f", "{table}");
        let undo = "ALTER VIEW durable_json_states RESET (security_invoker)";
        server.sql(&format!("{undo}; ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")).await.unwrap();
    }
    // The program `cluster-durable` of 0.9.0 refuses a store that records a later migration.
    assert_eq!(server.sql(identity).await.unwrap(), before);
}

#[tokio::test]
async fn a_user_who_does_not_own_the_view_starts_and_says_what_its_owner_must_run() {
    skip_without!(POSTGRES);
    let rights = "CREATE USER app; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO app;
        ALTER TABLE durable_states ENABLE ROW LEVEL SECURITY; CREATE POLICY app ON durable_states TO app USING (true)";
    let Some(server) = server_with(&format!("{OF_0_9_0}; RESET ALL; {READER}; {rights}")).await else { return };
    let warnings = async || {
        let (log, _guard) = Log::capture_at(tracing::Level::WARN);
        store::connect(&format!("{}&user=app", server.url())).await.unwrap();
        log.text()
    };
    assert!(warnings().await.contains("SET (security_invoker = on)"));
    run_files(&server).await;
    assert_eq!(server.sql(SEES_STATES).await.unwrap(), "f");
    assert_eq!(warnings().await, "");
}
