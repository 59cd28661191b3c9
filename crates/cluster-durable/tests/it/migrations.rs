//! Tables that others have made, that lie in another schema, or of which only a part is left.

use std::collections::BTreeSet;

use cluster_durable::Settings;
use cluster_durable::store::{self, Heartbeat, check_conformance};
use futures_util::future::try_join_all;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, append};
use crate::node::{Log, Node};
use crate::postgres::until;
use crate::stores::{first_due, refusal};

const OF_0_5_0: &str = include_str!("../../../../dev/stored/0.5.0/wallet.sql");

/// Replaces the database with a dump of itself.
async fn restore(server: &Postgres, options: &str) {
    let script = format!(
        "pg_dump -f dump {options} && psql -Xqc 'DROP SCHEMA public CASCADE; CREATE SCHEMA public' && psql -Xqf dump"
    );
    let mut shell = server.program("/bin/sh");
    let output = shell.env("PATH", Postgres::find().unwrap()).args(["-c", &script]).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn nodes_that_start_together_migrate_a_database_of_0_5_0_and_leave_its_format() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_5_0).await.unwrap();
    let versions =
        "SELECT xmin FROM pg_proc WHERE proname = 'durable_commit' UNION ALL SELECT xmin FROM durable_format";
    let before = server.sql(versions).await.unwrap();
    let url = server.url();
    let store = try_join_all((0..6).map(|_| store::connect(&url))).await.unwrap().remove(0);
    check_conformance(&*store).await.unwrap();
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/postgres")).unwrap().count();
    // The file of amendments records no number.
    let numbers = Vec::from_iter((1..=files).filter(|number| *number != 9).map(|number| number.to_string())).join("\n");
    assert_eq!(server.sql("SELECT number FROM durable_migrations ORDER BY 1").await.unwrap(), numbers);
    assert_eq!(server.sql(versions).await.unwrap(), before, "what 0.5.0 uses was written again");
    server.sql("INSERT INTO durable_migrations VALUES (99)").await.unwrap();
    store::connect(&url).await.expect("a later migration only adds");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn migrations_that_end_while_a_node_inspects_the_database_are_not_taken_for_lost_tables() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let dir = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/postgres")).unwrap();
    let files = BTreeSet::from_iter(dir.map(|file| file.unwrap().path()));
    let all = Vec::from_iter(files.iter().map(|file| std::fs::read_to_string(file).unwrap()));
    // It holds the node between its list of the tables and its read of their rows.
    let hold = "LOCK durable_format; DO $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    for done in 1..all.len() {
        server
            .sql(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {}", all[..done].concat()))
            .await
            .unwrap();
        let rest = format!("{hold}; {}", all[done..].concat());
        let start = async {
            server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await.unwrap();
            store::connect(&server.url()).await.unwrap().open("g", 1, 0).await.unwrap();
        };
        tokio::join!(server.sql(&rest), start).0.unwrap();
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_dump_without_procedures_or_without_rows_is_repaired() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_5_0).await.unwrap();
    store::connect(&server.url()).await.unwrap();
    for (options, origin_is_kept) in
        [("--table='durable_*'", true), ("-T durable_migrations", true), ("--schema-only", false)]
    {
        restore(&server, options).await;
        let store = store::connect(&server.url()).await.unwrap();
        let group = store.open("accounts", 32, 7).await.unwrap();
        assert_eq!(group.origin != 7, origin_is_kept, "{options}");
        first_due(&*store, group, 0).await.unwrap();
    }
}

/// A node of 0.9.0 does not start without them, unless it may create them.
#[tokio::test]
async fn a_new_database_has_every_routine_of_0_9_0_and_its_format() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(include_str!("../../../../dev/stored/0.9.0/schema.sql")).await.unwrap();
    store::connect(&format!("{}&schema=new", server.url())).await.unwrap();
    let routines = |schema| {
        format!("SELECT proname, proargtypes::text FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace")
    };
    let missing = server.sql(&format!("{} EXCEPT {}", routines("public"), routines("new"))).await.unwrap();
    assert_eq!(missing, "");
    assert_eq!(server.sql("SELECT version FROM new.durable_format").await.unwrap(), "1");
}

const DAMAGES: [(&str, &str); 7] = [
    ("DROP TABLE durable_states", "lacks durable_states"),
    ("DROP TABLE durable_receipts", "lacks durable_receipts"),
    ("DROP TABLE durable_format", "lacks durable_format"),
    ("DROP TABLE durable_groups; DROP TABLE durable_shards", "lacks durable_groups, durable_shards"),
    ("DELETE FROM durable_groups", "rows of durable_groups are missing"),
    ("DELETE FROM durable_shards", "rows of durable_shards are missing"),
    ("DELETE FROM durable_format", "rows of durable_format are missing"),
];

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn lost_tables_and_rows_of_postgres_are_named_and_never_served_as_empty() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    for (damage, words) in DAMAGES {
        server.sql(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {OF_0_5_0}")).await.unwrap();
        server.sql(damage).await.unwrap();
        let error = refusal(&server.url()).await;
        assert!(error.contains(words) && error.contains("restore"), "{damage}: {error}");
    }
}

#[tokio::test]
async fn lost_tables_and_rows_of_sqlite_are_named_and_never_served_as_empty() {
    for (damage, words) in DAMAGES {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wallet.db");
        std::fs::write(&path, include_bytes!("../../../../dev/stored/0.5.0/wallet.db")).unwrap();
        rusqlite::Connection::open(&path).unwrap().execute_batch(damage).unwrap();
        let error = refusal(&format!("sqlite:{}", path.display())).await;
        assert!(error.contains(words) && error.contains("restore"), "{damage}: {error}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_manuals_migrations_and_grants_suffice_for_a_user_who_may_not_create() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql("CREATE USER app; CREATE SCHEMA durable; GRANT USAGE ON SCHEMA durable TO app").await.unwrap();
    let url = format!("{}&user=app&schema=durable", server.url());
    let error = refusal(&url).await;
    assert!(error.contains("0001_format_1.sql and 0002_proven_reads.sql and 0003_mailboxes.sql"), "{error}");
    server.sql("DROP SCHEMA durable").await.unwrap();
    let error = refusal(&url).await;
    assert!(error.contains("CREATE SCHEMA \"durable\" AUTHORIZATION"), "{error}");

    let page = include_str!("../../../../docs/durable/databases.md");
    let script =
        page.split_once("## Tables and rights").unwrap().1.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    // The server's user may not enter this checkout.
    let mut shell = std::process::Command::new("/bin/sh");
    shell.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).env_clear().env("PATH", Postgres::find().unwrap());
    let output = shell.env("ADMIN_URL", server.url()).env("SCHEMA", "durable").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let store = store::connect(&url).await.unwrap();
    check_conformance(&*store).await.unwrap();
    // A node's first call does nothing, but finds a right that only a later eviction or claim would need.
    for right in
        ["DELETE ON durable.durable_nodes", "UPDATE ON durable.durable_owners", "INSERT ON durable.durable_revision"]
    {
        server.sql(&format!("REVOKE {right} FROM app")).await.unwrap();
        assert!(store.arbitrate(&Heartbeat::default()).await.unwrap_err().to_string().contains("permission denied"));
        server.sql(&format!("GRANT {right} TO app")).await.unwrap();
    }
    store.arbitrate(&Heartbeat::default()).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_user_with_the_rights_of_0_5_0_needs_no_grant_to_record_a_version() {
    skip_without!(POSTGRES);
    let grant = "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO";
    let own = "DO $$ DECLARE t text; BEGIN FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = 'public' LOOP \
               EXECUTE format('ALTER TABLE %I OWNER TO \"my app\"', t); END LOOP; END $$";
    for rights in [format!("{grant} \"my app\""), format!("{grant} PUBLIC"), own.to_owned()] {
        let server = Postgres::new().await.unwrap();
        server.sql(OF_0_5_0).await.unwrap();
        server.sql(&format!("CREATE USER \"my app\"; {rights}")).await.unwrap();
        store::connect(&server.url()).await.unwrap();
        // The check also uses the store as an arbiter, which such a user's nodes do not.
        let for_arbiter = r#"GRANT ALL ON durable_nodes, durable_revision TO "my app";
            GRANT INSERT, UPDATE ON durable_owners TO "my app""#;
        server.sql(for_arbiter).await.unwrap();
        let store = store::connect(&format!("{}&user=my%20app", server.url())).await.unwrap();
        check_conformance(&*store).await.expect(&rights);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_user_of_0_6_0_who_may_not_migrate_is_told_the_file_and_then_needs_no_grant() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(include_str!("../../../../dev/stored/0.6.0/replicas.sql")).await.unwrap();
    let rights = "CREATE USER app; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO app;
        REVOKE UPDATE ON durable_messages, durable_receipts FROM app";
    server.sql(rights).await.unwrap();
    let routines = "SELECT proname, xmin FROM pg_proc WHERE proname LIKE 'durable%' AND proname <> 'durable_has_index' ORDER BY oid";
    let before = server.sql(routines).await.unwrap();
    let url = format!("{}&user=app", server.url());
    let error = refusal(&url).await;
    assert!(error.contains("have its owner run 0006_bounded_calls.sql"), "{error}");

    store::connect(&server.url()).await.unwrap();
    assert!(server.sql(routines).await.unwrap().starts_with(&before), "what 0.6.0 uses was written again");
    let store = store::connect(&url).await.unwrap();
    check_conformance(&*store).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_search_path_keeps_its_tables_with_a_warning_and_an_option_selects_a_schema_of_ones_own() {
    skip_without!(POSTGRES);
    let (log, _guard) = Log::capture();
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_5_0).await.unwrap();
    server.sql("CREATE SCHEMA staging").await.unwrap();
    let url = format!("{}&options=-c%20search_path%3Dstaging,public", server.url());
    let production = store::connect(&url).await.unwrap().open("accounts", 32, 7).await.unwrap();
    assert_ne!(production.origin, 7);
    assert!(log.text().contains("add `schema=staging`"), "{}", log.text());

    let groups = "SELECT count(*) FROM public.durable_groups";
    for schema in ["staging", "My%20%22odd%22%20'one'%3B--$$"] {
        let store = store::connect(&format!("{}&schema={schema}", server.url())).await.unwrap();
        assert_eq!(store.open("accounts", 32, 7).await.unwrap().origin, 7);
        check_conformance(&*store).await.unwrap();
        assert_eq!(server.sql(groups).await.unwrap(), "1");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn two_clusters_on_one_group_are_reported() {
    let (log, _guard) = Log::capture();
    let dir = tempfile::tempdir().unwrap();
    let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
    let first = Node::start(store.clone(), Settings::default()).await;
    first.ask("k", &[append("a")]).await;
    let _second = Node::start(store, Settings::default()).await;
    until(async || {
        let _ = first.texts.ask("k", vec![append("a")], S).await;
        first.problem("durable_group_shared").await.is_some()
    })
    .await;
    assert_eq!(log.text().matches("created an empty group").count(), 1);
}

#[tokio::test]
async fn a_comment_after_the_name_of_a_schema_creates_nothing_unless_the_schema_exists() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let url = format!("{}&schema=shop # the store", server.url());
    let error = refusal(&url).await;
    assert!(error.contains("a comment"), "{error}");
    server.sql("CREATE SCHEMA \"shop # the store\"").await.unwrap();
    store::connect(&url).await.unwrap();
}

#[tokio::test]
async fn a_first_start_or_an_upgrade_warns_once_and_a_later_start_not_at_all() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_5_0).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("old.db"), include_bytes!("../../../../dev/stored/0.5.0/wallet.db")).unwrap();
    let file = |name| format!("sqlite:{}/{name}", dir.path().display());
    for (url, name, is_new) in [
        (file("new.db"), "new.db", true),
        (file("old.db"), "old.db", false),
        (server.url() + "&schema=shop", "shop", true),
        (server.url(), "public", false),
    ] {
        let (log, _guard) = Log::capture_at(tracing::Level::WARN);
        for _ in 0..2 {
            store::connect(&url).await.unwrap();
        }
        let text = log.text();
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(text.contains(name) && text.contains(&format!("is_new={is_new}")), "{text}");
    }
}
