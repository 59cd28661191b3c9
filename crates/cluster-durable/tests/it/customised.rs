//! A migration changes only what it names, in a PostgreSQL whose owner has added to the store or is dumping it.

use std::collections::BTreeSet;
use std::process::Stdio;

use cluster_durable::store;
use outside_tools::postgres::Postgres;
use outside_tools::{skip_without, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;

use crate::fleet::S;
use crate::node::Log;
use crate::stores::refusal;

const OF_0_5_0: &str = include_str!("../../../../dev/stored/0.5.0/wallet.sql");
const OF_0_6_0: &str = include_str!("../../../../dev/stored/0.6.0/replicas.sql");
const OF_0_7_0: &str = concat!(
    include_str!("../../../../dev/stored/0.7.0/schema.sql"),
    include_str!("../../../../dev/stored/0.7.0/replicas.sql")
);
const OF_0_8_0: &str = concat!(
    include_str!("../../../../dev/stored/0.8.0/schema.sql"),
    include_str!("../../../../dev/stored/0.8.0/replicas.sql")
);
const OF_0_9_0: &str = concat!(
    include_str!("../../../../dev/stored/0.9.0/schema.sql"),
    include_str!("../../../../dev/stored/0.9.0/replicas.sql")
);

/// The dump of each release, and the number of migrations that it has had.
const RELEASES: [(&str, usize); 5] = [(OF_0_5_0, 1), (OF_0_6_0, 5), (OF_0_7_0, 6), (OF_0_8_0, 7), (OF_0_9_0, 8)];

/// What an owner might add to the tables of the first release.
const ON_TABLES: &str = "
    DROP ROLE IF EXISTS reports; CREATE ROLE reports; GRANT USAGE ON SCHEMA public TO reports;
    GRANT SELECT ON durable_states, durable_groups TO reports; GRANT UPDATE (body) ON durable_states TO reports;
    ALTER TABLE durable_states ENABLE ROW LEVEL SECURITY, SET (fillfactor = 70);
    CREATE POLICY nothing ON durable_states TO reports USING (false);
    CREATE INDEX by_size ON durable_states (length(body));
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
    CREATE TRIGGER audit BEFORE UPDATE ON durable_shards FOR EACH ROW EXECUTE FUNCTION audit();
    COMMENT ON TABLE durable_states IS 'money'; COMMENT ON COLUMN durable_states.body IS 'MessagePack';
    REVOKE EXECUTE ON FUNCTION durable_begin FROM PUBLIC";

/// The same for the view. PostgreSQL has had `security_invoker` since version 15.
const ON_VIEW: &str = "
    ALTER VIEW durable_json_states SET (security_barrier = true);
    DO $$ BEGIN IF current_setting('server_version_num')::int >= 150000 THEN
        ALTER VIEW durable_json_states SET (security_invoker = on);
    END IF; END $$;
    GRANT SELECT ON durable_json_states TO reports;
    ALTER VIEW durable_json_states ALTER COLUMN key SET DEFAULT 'none';
    CREATE TRIGGER audit INSTEAD OF UPDATE ON durable_json_states FOR EACH ROW EXECUTE FUNCTION audit();
    CREATE VIEW balances AS SELECT key FROM durable_json_states;
    COMMENT ON VIEW durable_json_states IS 'for reports'; COMMENT ON COLUMN durable_json_states.state IS 'a balance'";

/// What only the program keeps. A file that is run again by hand resets it.
const ON_ROUTINES_AND_GRANTS: &str = "
    DO $$ DECLARE _name text; BEGIN
        FOR _name IN SELECT proname FROM pg_proc WHERE proname LIKE 'durable%' LOOP
            EXECUTE format('ALTER ROUTINE %I SECURITY DEFINER SET work_mem = 4321', _name);
        END LOOP;
    END $$;
    GRANT INSERT ON durable_states TO reports;
    REVOKE ALL ON ALL TABLES IN SCHEMA public FROM PUBLIC";

/// Lines for each object of the schema, with all that its owner can set. Each begins with the object's kind and name.
const CATALOG: &str = "
    SELECT 'relation ' || relname, (relowner, relacl, reloptions, relrowsecurity, relforcerowsecurity)::text
        FROM pg_class WHERE relnamespace = 'public'::regnamespace
    UNION ALL SELECT 'relation ' || relname, (attname, atttypid, attnotnull, attacl, atthasdef)::text FROM pg_attribute, pg_class c
        WHERE attrelid = c.oid AND relnamespace = 'public'::regnamespace AND attnum > 0
    UNION ALL SELECT 'relation ' || conrelid::regclass, pg_get_constraintdef(oid) FROM pg_constraint
        WHERE connamespace = 'public'::regnamespace
    UNION ALL SELECT 'relation ' || indexname, indexdef FROM pg_indexes WHERE schemaname = 'public'
    UNION ALL SELECT 'routine ' || proname, (proowner, proacl, proconfig, prosecdef)::text
        FROM pg_proc WHERE pronamespace = 'public'::regnamespace
    UNION ALL SELECT 'trigger ' || tgname, (pg_get_triggerdef(oid),
        -- The amendments let this one always fire.
        CASE WHEN tgname = 'durable_guard_floors' AND tgenabled = 'O' THEN 'A' ELSE tgenabled END)::text FROM pg_trigger
    UNION ALL SELECT 'policy ' || policyname, p::text FROM pg_policies p
    UNION ALL SELECT 'comment ' || objoid, d::text FROM pg_description d WHERE objoid >= 16384";

const SHOWS_OLD_ROWS: &str = "SELECT pg_get_viewdef('durable_json_states') NOT LIKE '%shards > 0%'";

fn files() -> Vec<String> {
    let dir = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/postgres")).unwrap();
    let paths = BTreeSet::from_iter(dir.map(|file| file.unwrap().path()));
    paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

/// Replaces the schema with a dump, to which the owner then adds.
async fn customise(server: &Postgres, dump: &str) {
    server.sql(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {dump}")).await.unwrap();
    server.sql(ON_TABLES).await.unwrap();
    if dump.contains("durable_json_states") {
        server.sql(ON_VIEW).await.unwrap();
    }
}

/// The objects that this SQL has a `CREATE` for, as [`CATALOG`] names them.
fn created_by(sql: &str) -> BTreeSet<String> {
    let objects_of = |statement: &str| {
        let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_');
        let mut words = words.filter(|word| !["", "OR", "REPLACE", "UNIQUE", "IF", "NOT", "EXISTS"].contains(word));
        match (words.next(), words.next().unwrap_or_default()) {
            (Some("TABLE"), name) => vec![format!("relation {name}"), format!("relation {name}_pkey")],
            (Some("INDEX" | "SEQUENCE" | "VIEW"), name) => vec![format!("relation {name}")],
            (Some("FUNCTION" | "PROCEDURE"), name) => vec![format!("routine {name}")],
            (Some("TRIGGER"), name) => vec![format!("trigger {name}")],
            _ => Vec::new(),
        }
    };
    sql.split("CREATE ").skip(1).flat_map(objects_of).collect()
}

/// Checks that a change leaves all objects as they are, and adds only those that `sql` creates.
async fn assert_catalog_is_kept(server: &Postgres, what: &str, sql: &str, change: impl Future) {
    let catalog = async || BTreeSet::from_iter(server.sql(CATALOG).await.unwrap().lines().map(String::from));
    let object = |line: &String| line.split('|').next().unwrap().to_owned();
    let before = catalog().await;
    assert!(before.iter().any(|line| line.contains("money")));
    change.await;
    let may_be_new = &created_by(sql) - &before.iter().map(object).collect();
    let differences = &before ^ &catalog().await;
    let changed = Vec::from_iter(differences.iter().filter(|line| !may_be_new.contains(&object(line))));
    assert!(changed.is_empty(), "{what} has changed {changed:#?}");
}

async fn assert_start_keeps_catalog(server: &Postgres, what: &str) {
    let start = async { store::connect(&server.url()).await.unwrap() };
    assert_catalog_is_kept(server, what, &files().concat(), start).await;
}

/// Runs statements in a transaction that stays open until its input is closed, and then commits it.
async fn hold(server: &Postgres, name: &str, statements: &str) -> Child {
    let mut psql = server.program("psql");
    psql.env("PGAPPNAME", name).args(["-Xq1", "-v", "ON_ERROR_STOP=1", "-f", "-"]).stdin(Stdio::piped());
    let mut child = psql.kill_on_drop(true).spawn().unwrap();
    let script = format!("{statements}; SET application_name = 'holding {name}';\n");
    child.stdin.as_mut().unwrap().write_all(script.as_bytes()).await.unwrap();
    let holders = format!("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holding {name}'");
    server.until(&holders, "1").await.unwrap();
    child
}

#[tokio::test]
async fn each_file_keeps_what_the_owner_has_set_from_each_release_and_when_it_is_run_again() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    for (dump, done) in RELEASES {
        customise(&server, dump).await;
        let files = Vec::from_iter((1..).zip(files()));
        for (number, file) in files[done..].iter().chain(&files) {
            let run = async { server.sql(file).await.unwrap() };
            assert_catalog_is_kept(&server, &format!("migration {number}"), file, run).await;
            // The owner of a store that had no view adds to it as soon as it exists.
            if *number == 5 && server.sql("SELECT to_regclass('balances')").await.unwrap().is_empty() {
                server.sql(ON_VIEW).await.unwrap();
            }
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_upgrade_and_each_repair_keep_the_settings_of_routines_and_repeat_no_grant() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    for (dump, done) in RELEASES {
        customise(&server, dump).await;
        server.sql(ON_ROUTINES_AND_GRANTS).await.unwrap();
        assert_start_keeps_catalog(&server, &format!("the upgrade from migration {done}")).await;
    }
    let definitions = "SELECT proname, md5(prosrc) FROM pg_proc WHERE proname LIKE 'durable%' ORDER BY 1";
    let whole = server.sql(definitions).await.unwrap();
    let drops = whole.lines().map(|line| format!("DROP ROUTINE {} CASCADE", line.split('|').next().unwrap()));
    for damage in drops.chain(["DROP TABLE durable_migrations".to_owned()]) {
        server.sql(&format!("{damage}; {ON_ROUTINES_AND_GRANTS}")).await.unwrap();
        assert_start_keeps_catalog(&server, &damage).await;
        assert_eq!(server.sql(definitions).await.unwrap(), whole, "{damage}");
    }
}

#[tokio::test]
async fn a_role_that_saw_no_state_sees_none_after_an_upgrade_or_a_repair() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    customise(&server, OF_0_6_0).await;
    let as_reports = "SET ROLE reports; SELECT count(*) FROM durable_json_states";
    let version: u32 = server.sql("SHOW server_version_num").await.unwrap().parse().unwrap();
    assert_ne!(server.sql("SELECT count(*) FROM durable_json_states").await.unwrap(), "0");
    // An upgrade, and then the repairs of migrations 5 and 6.
    for damage in ["SELECT", "DROP PROCEDURE durable_list", "DROP PROCEDURE durable_find_proven"] {
        server.sql(damage).await.unwrap();
        assert_start_keeps_catalog(&server, damage).await;
        assert_eq!(server.sql(SHOWS_OLD_ROWS).await.unwrap(), "f", "{damage}");
        if version >= 150_000 {
            assert_eq!(server.sql(as_reports).await.unwrap(), "0", "{damage}");
        }
    }
}

#[tokio::test]
async fn an_option_that_is_committed_while_the_upgrade_waits_for_the_view_is_kept() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_6_0).await.unwrap();
    let mut owner = hold(&server, "owner", "ALTER VIEW durable_json_states SET (security_barrier = true)").await;
    let commit = async {
        server.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "1").await.unwrap();
        assert!(owner.wait().await.unwrap().success());
    };
    let upgrade = &files()[5];
    tokio::join!(server.sql(upgrade), commit).0.unwrap();
    let options = "SELECT reloptions FROM pg_class WHERE relname = 'durable_json_states'";
    assert_eq!(server.sql(options).await.unwrap(), "{security_barrier=true}");
}

#[tokio::test]
async fn a_start_warns_exactly_if_the_view_bypasses_row_security_and_changes_nothing() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    server.sql("COMMENT ON TABLE durable_states IS 'money'; CREATE ROLE other").await.unwrap();
    let has_option = server.sql("SELECT current_setting('server_version_num')::int >= 150000").await.unwrap() == "t";
    if has_option {
        server.sql("ALTER VIEW durable_json_states SET (security_invoker = off)").await.unwrap();
    }
    let mut changes = vec![
        ("ALTER TABLE durable_groups ENABLE ROW LEVEL SECURITY", true),
        ("ALTER TABLE durable_groups DISABLE ROW LEVEL SECURITY", false),
        ("ALTER TABLE durable_states ENABLE ROW LEVEL SECURITY", true),
        ("ALTER VIEW durable_json_states OWNER TO other", false),
        ("ALTER TABLE durable_states OWNER TO other", true),
        ("ALTER TABLE durable_states FORCE ROW LEVEL SECURITY", false),
        ("ALTER ROLE other BYPASSRLS", true),
    ];
    if has_option {
        changes.push(("ALTER VIEW durable_json_states SET (security_invoker)", false));
    }
    for (change, is_bypassed) in changes {
        server.sql(change).await.unwrap();
        let (log, _guard) = Log::capture_at(tracing::Level::WARN);
        assert_start_keeps_catalog(&server, "a start").await;
        assert_eq!(log.text().contains("SET (security_invoker = on)"), is_bypassed, "{change}: {}", log.text());
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_upgrade_beside_a_dump_starts_and_a_later_start_replaces_the_view_once() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    customise(&server, OF_0_6_0).await;
    // `pg_dump` has all its locks before it writes a byte, and a pipe holds less than this table.
    server.sql("CREATE TABLE filler AS SELECT repeat('x', 4000000)").await.unwrap();
    let mut dump = server.program("pg_dump").stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    wait::bounded(120 * S, "the dump's first byte", dump.stdout.as_mut().unwrap().read_u8()).await.unwrap();
    for _ in 0..2 {
        let (log, _guard) = Log::capture_at(tracing::Level::WARN);
        store::connect(&server.url()).await.unwrap().open("g", 1, 0).await.unwrap();
        assert!(log.text().contains("(pg_dump, "), "{}", log.text());
        assert_eq!(server.sql(SHOWS_OLD_ROWS).await.unwrap(), "t");
    }
    assert!(wait::bounded(120 * S, "the dump's end", dump.wait_with_output()).await.unwrap().status.success());
    let (log, _guard) = Log::capture_at(tracing::Level::WARN);
    assert_start_keeps_catalog(&server, "a later start").await;
    assert_eq!(server.sql(SHOWS_OLD_ROWS).await.unwrap(), "f");
    assert!(!log.text().contains("old rows"), "{}", log.text());

    let own = "CREATE OR REPLACE VIEW durable_json_states AS
        SELECT '' AS group_name, '' AS key, NULL::jsonb AS state, ''::bytea AS key_bytes";
    for change in [own, "DROP PROCEDURE durable_find_proven"] {
        server.sql(change).await.unwrap();
        store::connect(&server.url()).await.unwrap();
        assert_eq!(server.sql(SHOWS_OLD_ROWS).await.unwrap(), "t", "the owner's own definition was replaced");
    }
}

#[tokio::test]
async fn a_postponed_view_that_cannot_be_replaced_stops_no_start() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    let other_columns = "DROP VIEW durable_json_states; CREATE VIEW durable_json_states AS SELECT 1 AS own";
    server.sql(&format!("{other_columns}; INSERT INTO durable_migrations VALUES (-6)")).await.unwrap();
    let (log, _guard) = Log::capture_at(tracing::Level::WARN);
    store::connect(&server.url()).await.unwrap();
    assert!(log.text().contains("could not be replaced"), "{}", log.text());
    assert_eq!(server.sql("SELECT own FROM durable_json_states").await.unwrap(), "1");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_migration_that_must_wait_says_for_whom_and_passes_afterwards() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(OF_0_5_0).await.unwrap();
    let mut job = hold(&server, "a job", "UPDATE durable_shards SET clock = clock").await;
    let error = refusal(&server.url()).await;
    assert!(error.contains("0004_arbiter.sql") && error.contains("holding a job"), "{error}");
    assert!(job.wait().await.unwrap().success());
    store::connect(&server.url()).await.unwrap();
}
