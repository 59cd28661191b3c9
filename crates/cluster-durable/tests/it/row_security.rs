//! Row security on a real PostgreSQL, which hides rows from a user without any error.

use std::io;
use std::sync::Arc;

use cluster_durable::store::{
    self, Commit, Group, Heartbeat, Lookup, Message, Now, Position, Receipt, Selection, Store, check_conformance,
};
use cluster_manager::pool::identity::internal::display_chain;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, append};
use crate::postgres::start_pgbouncer_as;
use crate::rights::{manuals_grants, server, start_unready};
use crate::stores::{bodies, first_due};

/// Row security on a table, with a policy only for another role.
fn close(table: &str) -> String {
    format!(
        "ALTER TABLE shop.{table} ENABLE ROW LEVEL SECURITY;
        CREATE POLICY reports ON shop.{table} TO pg_monitor USING (true);"
    )
}

fn reopen(table: &str) -> String {
    format!("ALTER TABLE shop.{table} DISABLE ROW LEVEL SECURITY; DROP POLICY reports ON shop.{table};")
}

fn admit((command, table): (&str, &str)) -> String {
    let clause = if command == "INSERT" { "WITH CHECK" } else { "USING" };
    format!("CREATE POLICY may_{command} ON shop.{table} FOR {command} TO app {clause} (true);")
}

#[track_caller]
fn assert_names<T>(outcome: io::Result<T>, table: &str, case: &str) {
    let error = display_chain(&outcome.err().unwrap_or_else(|| panic!("{case}: no error for {table}")));
    assert!(error.contains(&format!("row-level security closes table {table}")), "{case}: {error}");
}

/// The calls with which a replica starts.
async fn start(url: &str) -> io::Result<()> {
    let store = store::connect(url).await.map_err(io::Error::other)?;
    store.open("g", 1, 0).await?;
    store.arbitrate(&Heartbeat::default()).await.map(drop)
}

/// A group with a state, a receipt and a message, each under the name `k`.
async fn filled(store: &dyn Store) -> Group {
    let group = store.open("g", 1, 0).await.unwrap();
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    commit.states.insert("k".into(), Some("money".into()));
    commit.receipts.insert("k".into(), Receipt { expires: 9, body: "paid".into() });
    commit.sent.push(Message { position: position(), key: "k".into(), failures: 0, body: "pay".into() });
    store.commit(group, &[Arc::new(commit)]).await.unwrap();
    group
}

fn position() -> Position {
    Position { shard: 0, due: 1, id: "k".into() }
}

/// Makes one call for the group of [`filled`].
async fn call(store: &dyn Store, group: Group, name: &str) -> io::Result<()> {
    let mut commit = Commit::default();
    (commit.expected, commit.head.sequence) = (1, 2);
    let mut any = Selection::default();
    any.limit = 1;
    match name {
        "read a state" => return bodies(store, group, &[Lookup::State("k".into())]).await.map(drop),
        "read a receipt" => return bodies(store, group, &[Lookup::Receipt("k".into())]).await.map(drop),
        "list" => return store.list(group, 0, "", 9).await.map(drop),
        "expire" => return store.expire(group, &[0], 9).await.map(drop),
        "due" => return first_due(store, group, 0).await.map(drop),
        "poll" => return store.poll(&[(group, Position::default())], Now::default()).await.map(drop),
        "messages" => return store.messages(group, &any).await.map(drop),
        "find" => return store.find("g").await.map(drop),
        "fence" => return store.fence(group, 0, 0).await.map(drop),
        "arbitrate" => return store.arbitrate(&Heartbeat::default()).await.map(drop),
        "delete" => commit.states.extend([("k".into(), None)]),
        "consume" => commit.consumed.push(position()),
        "cancel" => commit.cancelled.extend([("k".into(), "k".into())]),
        "erase" => commit.erased.extend(["k".into()]),
        _ => panic!("no call is named {name}"),
    }
    store.commit(group, &[Arc::new(commit)]).await.map(drop)
}

/// The calls that would take hidden rows of these tables for missing ones.
const ON_DATA: [(&str, &[&str]); 3] = [
    ("durable_states", &["read a state", "list", "delete"]),
    ("durable_receipts", &["read a receipt", "expire", "erase"]),
    ("durable_messages", &["due", "poll", "messages", "consume", "cancel", "erase"]),
];

const ON_OTHERS: [(&str, &[&str]); 6] = [
    ("durable_groups", &["find"]),
    ("durable_versions", &["find"]),
    ("durable_shards", &["fence", "expire"]),
    ("durable_owners", &["fence", "arbitrate"]),
    ("durable_nodes", &["arbitrate"]),
    ("durable_revision", &["arbitrate"]),
];

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_start_needs_a_policy_for_each_of_the_manuals_grants_and_no_other() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    start(&url).await.unwrap();
    let needs = [manuals_grants(), vec![("SELECT", "durable_migrations")]].concat();
    let tables = needs.iter().filter(|(command, _)| *command == "SELECT");
    server.sql(&String::from_iter(tables.map(|(_, table)| close(table)))).await.unwrap();
    assert_names(start(&url).await, "durable_format", "all tables");
    server.sql(&String::from_iter(needs.iter().copied().map(admit))).await.unwrap();
    for (command, table) in needs {
        server.sql(&format!("DROP POLICY may_{command} ON shop.{table}")).await.unwrap();
        assert_names(start(&url).await, table, command);
        server.sql(&admit((command, table))).await.unwrap();
    }
    let store = store::connect(&url).await.unwrap();
    check_conformance(&*store).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_start_fails_exactly_if_no_permissive_policy_applies_to_its_user() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    start(&url).await.unwrap();
    server.sql("CREATE ROLE staff; CREATE ROLE distant; CREATE ROLE between_them NOINHERIT").await.unwrap();
    server.sql("GRANT staff, between_them TO app; GRANT distant TO between_them").await.unwrap();
    // The first is checked before the migrations, and the second by one of their routines.
    for table in ["durable_groups", "durable_states"] {
        server.sql(&format!("{} CREATE POLICY own ON shop.{table}", close(table))).await.unwrap();
        let policy = |rest| format!("DROP POLICY own ON shop.{table}; CREATE POLICY own ON shop.{table} {rest}");
        for (change, is_admitted) in [
            (policy("USING (true)"), true),
            (policy("TO pg_monitor, staff USING (true)"), true),
            (policy("TO distant USING (true)"), false),
            (policy("AS RESTRICTIVE TO app USING (true)"), false),
            (policy("TO app WITH CHECK (true)"), false),
            (format!("ALTER TABLE shop.{table} OWNER TO app"), true),
            (format!("ALTER TABLE shop.{table} FORCE ROW LEVEL SECURITY"), false),
            ("ALTER USER app BYPASSRLS".into(), true),
        ] {
            server.sql(&change).await.unwrap();
            let outcome = start(&url).await;
            if is_admitted { outcome.expect(&change) } else { assert_names(outcome, table, &change) }
        }
        server.sql(&format!("{} ALTER USER app NOBYPASSRLS", reopen(table))).await.unwrap();
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_waits_for_the_policy_that_health_names_and_keeps_the_state() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    for (writes, table) in (1..).zip(["durable_states", "durable_receipts", "durable_shards"]) {
        server.sql(&close(table)).await.unwrap();
        let (node, problem) = start_unready(&url, "row-level security").await;
        server.sql(problem.split('`').nth(1).unwrap()).await.unwrap();
        assert_eq!(node.ask("k", &[append("a")]).await, writes);
        node.cluster.shutdown(30 * S).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn calls_through_pgbouncer_fail_once_row_security_hides_their_rows() {
    skip_without!(POSTGRES, PGBOUNCER);
    let (server, url) = server().await;
    let _pooler = start_pgbouncer_as(&server, "app", "default_pool_size = 1").await;
    let store = store::connect(&format!("{url}&port=6432")).await.unwrap();
    let group = filled(&*store).await;
    for (table, calls) in ON_DATA.into_iter().chain(ON_OTHERS) {
        server.sql(&close(table)).await.unwrap();
        for name in calls {
            assert_names(call(&*store, group, name).await, table, name);
        }
        server.sql(&reopen(table)).await.unwrap();
    }
    assert_eq!(store.fence(group, 0, 0).await.unwrap().sequence, 1, "a commit has applied");
}

/// Commits a change as soon as another session waits for its lock.
async fn commit_under_a_waiter(server: &Postgres, change: &str) {
    let wait = "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    server.sql(&format!("BEGIN; SET LOCAL statement_timeout = '60s'; {change} {wait}; COMMIT")).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_call_that_has_waited_for_the_change_of_row_security_fails_too() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    let store = store::connect(&url).await.unwrap();
    let group = filled(&*store).await;
    for (table, calls) in ON_DATA {
        for name in calls {
            let late_call = async {
                server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await.unwrap();
                call(&*store, group, name).await
            };
            let change = close(table);
            assert_names(tokio::join!(commit_under_a_waiter(&server, &change), late_call).1, table, name);
            server.sql(&reopen(table)).await.unwrap();
        }
    }
}
