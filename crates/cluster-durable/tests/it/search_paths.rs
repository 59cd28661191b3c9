//! A `search_path` that changes under a running store on a real PostgreSQL.

use std::sync::Arc;

use cluster_durable::store::{self, Commit, Store, check_conformance};
use futures_util::future::join_all;
use outside_tools::postgres::Postgres;
use outside_tools::{skip_without, wait};

use crate::fleet::S;
use crate::node::Log;
use crate::postgres::start_pgbouncer_with;

/// A trigger of the user's on the states, which finds its table only by the user's path.
const AUDIT: &str = r#"CREATE SCHEMA "it's \ ours"; CREATE TABLE "it's \ ours".audit (key bytea);
    CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (NEW.key); RETURN NEW; END';
    CREATE TRIGGER note AFTER INSERT ON public.durable_states FOR EACH ROW EXECUTE FUNCTION public.note();
    ALTER USER postgres SET search_path = "$user", public, "it's \ ours""#;

/// Writes a state in a new group of this name.
async fn write(store: &dyn Store, name: &str) {
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    commit.states.insert(name.into(), Some("state".into()));
    store.commit(store.open(name, 1, 0).await.unwrap(), &[Arc::new(commit)]).await.unwrap();
}

/// Runs one of PostgreSQL's programs through the pooler, and returns its output.
async fn through_pooler(server: &Postgres, program: &str, args: &[&str]) -> String {
    let mut command = server.program(program);
    let ended = command.arg("--port=6432").args(args).kill_on_drop(true).output();
    let output = wait::bounded(120 * S, program, ended).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn calls_triggers_and_new_nodes_work_after_a_real_pg_dump_through_the_pooler() {
    skip_without!(POSTGRES, PGBOUNCER);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    server.sql(AUDIT).await.unwrap();
    let _pooler = start_pgbouncer_with(&server, "default_pool_size = 3\nserver_round_robin = 1").await;
    let url = format!("{}&port=6432", server.url());
    let running = store::connect(&url).await.unwrap();

    // `pg_dump` empties the path twice, two statements apart, and the pooler closes the session of its transaction. So of
    // three sessions that take turns, one keeps an empty path. These clients wait for each other, which opens all three.
    let meet = "DO $$ BEGIN PERFORM pg_advisory_lock_shared(1);
        WHILE (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory') < 3 LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    join_all((0..3).map(async |_| through_pooler(&server, "psql", &["-Xc", meet]).await)).await;
    assert!(through_pooler(&server, "pg_dump", &[]).await.contains("durable_states"));
    let is_empty = "--command=SELECT current_setting('search_path') = ''";
    assert!(through_pooler(&server, "psql", &["-XAt", is_empty, is_empty, is_empty]).await.contains('t'));

    for round in 0..3 {
        write(&*running, &format!("old{round}")).await;
        write(&*store::connect(&url).await.unwrap(), &format!("new{round}")).await;
    }
    assert_eq!(server.sql("SELECT count(*) FROM audit").await.unwrap(), "6");
    check_conformance(&*running).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn calls_triggers_and_new_nodes_work_after_pg_dump_has_used_the_poolers_session() {
    skip_without!(POSTGRES, PGBOUNCER);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    server.sql(AUDIT).await.unwrap();
    let _pooler = start_pgbouncer_with(&server, "default_pool_size = 1").await;
    let url = format!("{}&port=6432", server.url());
    let running = store::connect(&url).await.unwrap();
    write(&*running, "before").await;

    // `pg_dump` begins with this. The pooler closes only the session that its later transaction happens to get.
    let statement = "SELECT pg_catalog.set_config('search_path', '', false)";
    through_pooler(&server, "psql", &["-Xc", statement]).await;
    write(&*running, "after").await;
    write(&*store::connect(&url).await.unwrap(), "new").await;
    let audited = server.sql("SELECT string_agg(encode(key, 'escape'), ' ' ORDER BY key) FROM audit").await;
    assert_eq!(audited.unwrap(), "after before new");
    check_conformance(&*running).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_store_keeps_its_tables_when_others_come_ahead_of_them_and_the_next_start_warns() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let running = store::connect(&server.url()).await.unwrap();
    // The default path begins with the user's name.
    store::connect(&format!("{}&schema=postgres", server.url())).await.unwrap();
    write(&*running, "k").await;
    let counts = "SELECT (SELECT count(*) FROM public.durable_states), (SELECT count(*) FROM postgres.durable_states)";
    assert_eq!(server.sql(counts).await.unwrap(), "1|0");

    let (log, _guard) = Log::capture_at(tracing::Level::WARN);
    store::connect(&format!("{}&schema=public", server.url())).await.unwrap();
    assert_eq!(log.text(), "");
    store::connect(&server.url()).await.unwrap();
    assert!(log.text().contains("several sets of tables") && log.text().contains("public"), "{}", log.text());
}

#[tokio::test]
async fn the_indexes_of_another_schema_in_the_path_do_not_count() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    for schema in ["public", "staging"] {
        store::connect(&format!("{}&schema={schema}", server.url())).await.unwrap();
    }
    let found = "SET search_path = staging, public; SELECT durable_has_index(), durable_has_name_index()";
    assert_eq!(server.sql(found).await.unwrap(), "t|t");
    for (index, expected) in [("durable_messages_by_name", "t|f"), ("durable_messages_by_key", "f|f")] {
        server.sql(&format!("DROP INDEX staging.{index}")).await.unwrap();
        assert_eq!(server.sql(found).await.unwrap(), expected);
    }
}
