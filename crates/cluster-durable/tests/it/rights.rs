//! A replica whose user lacks a right on a real PostgreSQL.

use cluster_durable::store::{self, Options, check_conformance};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, append};
use crate::node::Node;
use crate::postgres::until;

/// Each right that the manual grants on a table, with that table.
pub(crate) fn manuals_grants() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../../../../docs/durable/databases.md").lines();
    let statements =
        lines.filter_map(|line| line.split_once("-c 'GRANT ")?.1.split_once(" TO app")?.0.split_once(" ON "));
    let mut grants = Vec::new();
    for (rights, tables) in statements {
        for table in tables.split(", ") {
            grants.extend(rights.split(", ").map(|right| (right, table)));
        }
    }
    assert!(grants.contains(&("INSERT", "durable_receipts")), "{grants:?}");
    grants
}

/// A server whose user `app` has only the manual's grants, and that user's URL.
pub(crate) async fn server() -> (Postgres, String) {
    let server = Postgres::new().await.unwrap();
    let url = format!("{}&schema=shop", server.url());
    store::connect(&url).await.unwrap();
    let grant = |(right, table)| format!("GRANT {right} ON shop.{table} TO app;");
    let grants = String::from_iter(manuals_grants().into_iter().map(grant));
    server.sql(&format!("CREATE USER app; GRANT USAGE ON SCHEMA shop TO app; {grants}")).await.unwrap();
    (server, url + "&user=app")
}

/// Starts a replica, and returns it with the reason for which it is unready, which must have these words.
pub(crate) async fn start_unready(url: &str, words: &str) -> (Node, String) {
    let node = Node::start_as_replica(url, Options::default()).await;
    let problem = async || node.problem("durable_store_awaited").await.unwrap_or_else(|| panic!("it ignores {words}"));
    until(async || problem().await.contains(words)).await;
    assert!(!node.cluster.health().await.is_ready(), "{words}");
    let problem = problem().await;
    (node, problem)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_that_lacks_any_one_of_the_manuals_grants_is_unready_and_takes_no_shard() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    let on_tables = manuals_grants().into_iter().map(|(right, table)| (format!("{right} ON shop.{table}"), table));
    for (grant, words) in on_tables.chain([("USAGE ON SCHEMA shop".to_owned(), "closed to this user")]) {
        server.sql(&format!("REVOKE {grant} FROM app, PUBLIC")).await.unwrap();
        start_unready(&url, words).await.0.cluster.shutdown(30 * S).await;
        let fenced = format!("GRANT {grant} TO app; SELECT count(*) FROM shop.durable_shards WHERE token > 0");
        assert_eq!(server.sql(&fenced).await.unwrap(), "0", "{grant}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_whose_search_path_names_a_closed_schema_waits_for_the_grant_and_creates_no_other_tables() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    let url = url.replace("&schema=shop", "");
    server.sql("GRANT CREATE ON SCHEMA public TO app").await.unwrap();
    let cases = [
        ("shop", "shop, public"),
        ("shop", "shop"),
        ("app", r#""$user", public"#),
        (r#""A, ""b""""#, r#"missing, "A, ""b""", public"#),
    ];
    let mut former = "shop";
    for (writes, (schema, path)) in (1..).zip(cases) {
        if schema != former {
            server.sql(&format!("ALTER SCHEMA {former} RENAME TO {schema}")).await.unwrap();
            former = schema;
        }
        let close = format!("REVOKE USAGE ON SCHEMA {schema} FROM app; ALTER USER app SET search_path = {path}");
        server.sql(&close).await.unwrap();
        let (node, problem) = start_unready(&url, "GRANT USAGE").await;
        server.sql(problem.split('`').nth(1).unwrap()).await.unwrap();
        assert_eq!(node.ask("k", &[append("a")]).await, writes, "{path}");
        node.cluster.shutdown(30 * S).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_closed_schema_behind_the_users_own_is_another_programs() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    let own = "REVOKE USAGE ON SCHEMA shop FROM app; CREATE SCHEMA AUTHORIZATION app; ALTER USER app SET search_path = app, shop";
    server.sql(own).await.unwrap();
    store::connect(&url.replace("&schema=shop", "")).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM app.durable_format").await.unwrap(), "1");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_grants_that_health_names_suffice_without_a_restart() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    let revoke = "REVOKE INSERT, DELETE ON shop.durable_receipts, shop.durable_messages FROM app;
        REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA shop FROM PUBLIC";
    server.sql(revoke).await.unwrap();
    let (node, problem) = start_unready(&url, "GRANT").await;
    for statement in problem.split('`').skip(1).step_by(2) {
        server.sql(statement).await.unwrap();
    }
    assert_eq!(node.ask("k", &[append("a")]).await, 1);
    until(async || node.cluster.health().await.is_ready()).await;
    node.cluster.shutdown(30 * S).await;
    server.sql("DELETE FROM shop.durable_nodes").await.unwrap();
    let store = store::connect(&url).await.unwrap();
    check_conformance(&*store).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_is_unready_while_a_table_refuses_commits_for_another_reason() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    for (mistake, words, repair) in [
        (
            "ALTER TABLE shop.durable_messages ENABLE ROW LEVEL SECURITY",
            "row-level security",
            "CREATE POLICY open ON shop.durable_messages TO app USING (true)",
        ),
        (
            "REVOKE UPDATE ON shop.durable_states FROM app; GRANT UPDATE (key) ON shop.durable_states TO app",
            "durable_states",
            "GRANT UPDATE (body) ON shop.durable_states TO app",
        ),
        (
            "ALTER TABLE shop.durable_states DROP CONSTRAINT durable_states_pkey",
            "ON CONFLICT",
            "ALTER TABLE shop.durable_states ADD PRIMARY KEY (key, group_id)",
        ),
    ] {
        server.sql(mistake).await.unwrap();
        let (node, _) = start_unready(&url, words).await;
        server.sql(repair).await.unwrap();
        assert_eq!(node.ask(words, &[append("a")]).await, 1);
        node.cluster.shutdown(30 * S).await;
    }
}
