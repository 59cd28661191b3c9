//! A real PostgreSQL that is slow, grants one connection, keeps an old snapshot, or lacks an index.

use cluster_durable::store::{self, check_conformance};
use cluster_durable::{DurableError, Settings};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, append, tell};
use crate::load::offer_writes;
use crate::node::Node;
use crate::postgres::until;

async fn serve(url: &str) -> Node {
    let node = Node::start(store::connect(url).await.unwrap(), Settings::default()).await;
    for key in 0..16 {
        node.text(&key.to_string()).await;
    }
    node
}

/// It compares counts, not times: the trigger sleeps, so the store's capacity does not depend on this machine.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_postgres_that_is_offered_too_much_answers_what_it_can_and_the_rest_is_overloaded() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = serve(&server.url()).await;
    let slow =
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.008); RETURN NEW; END';
        CREATE TRIGGER slow BEFORE INSERT ON durable_receipts FOR EACH ROW WHEN (NEW.body <> '') EXECUTE FUNCTION slow()";
    server.sql(slow).await.unwrap();
    let outcomes = offer_writes(node.texts.clone(), 170, 14, 8 * S).await;
    let refused = outcomes.count(|error| matches!(error, DurableError::Overloaded(_)));
    let replies = outcomes.0.len() - outcomes.count(|_| true);
    assert_eq!(
        (replies + refused, server.sql("SELECT count(*) FROM durable_states").await.unwrap()),
        (170 * 14, replies.to_string())
    );
    assert!(refused > 0 && outcomes.goodput(9..14) >= 60, "{replies} replies, {} a second", outcomes.goodput(9..14));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn work_waits_for_the_one_connection_that_postgres_grants() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql("CREATE USER app CONNECTION LIMIT 1; GRANT CREATE ON SCHEMA public TO app").await.unwrap();
    let node = serve(&format!("{}&user=app", server.url())).await;
    let loads = node.cluster.health().await.shard_stats[0].loads;
    let outcomes = offer_writes(node.texts.clone(), 100, 3, 20 * S).await;
    let stats = node.cluster.health().await.shard_stats.remove(0);
    assert_eq!((outcomes.count(|_| true), stats.loads, stats.durable.unwrap().store_errors), (0, loads, 0));
    until(async || node.problem("durable_store_hindered").await.is_some_and(|it| it.contains("of 4 connections")))
        .await;
}

#[tokio::test]
async fn a_statement_that_postgres_refuses_leaves_its_connection_open() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    let sessions =
        async || server.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'cluster-durable'").await;
    let before = sessions().await.unwrap();
    store.fence(group, 7, 1).await.unwrap_err();
    store.fence(group, 0, 1).await.unwrap();
    assert_eq!((before.lines().count(), sessions().await.unwrap()), (1, before));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn behind_a_long_transaction_polls_pass_the_deleted_messages_and_health_names_it() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = serve(&server.url()).await;
    let mut psql = server.program("psql");
    let hold = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; SELECT pg_sleep(200)";
    let _holder = psql.args(["-Xqo/dev/null", "-c", hold]).kill_on_drop(true).spawn().unwrap();
    server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await.unwrap();
    let pid = server.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'").await.unwrap();
    let dead = "INSERT INTO durable_messages SELECT id, n % 4, n, '', '', 0, '' FROM durable_groups, generate_series(1, 110000) n;
        DELETE FROM durable_messages";
    server.sql(dead).await.unwrap();
    until(async || {
        node.problem("durable_store_hindered").await.is_some_and(|it| it.contains(&format!("process {pid},")))
    })
    .await;

    // Health takes 20 s. If each poll passed over them, that would be 80 times.
    let entries =
        server.sql("SELECT idx_tup_read FROM pg_stat_user_indexes WHERE indexrelname = 'durable_messages_pkey'");
    let passes = entries.await.unwrap().parse::<u32>().unwrap() / 110_000;
    assert!(passes <= 7, "{passes}");
    node.ask("from", &[tell("to", &[append("x")])]).await;
    assert_eq!(node.texts.read("to", Some(0), 30 * S).await.unwrap().state, "x");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn without_its_index_postgres_serves_all_the_same_and_health_has_the_statement_that_makes_it() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(include_str!("../../../../dev/stored/0.5.0/wallet.sql")).await.unwrap();
    let timers = "INSERT INTO durable_messages SELECT 99, 0, n, '', '', 0, repeat('x', 1500)::bytea FROM generate_series(1, 24000) n";
    server.sql(timers).await.unwrap();
    let node = serve(&server.url()).await;
    check_conformance(&*store::connect(&server.url()).await.unwrap()).await.unwrap();
    node.ask("from", &vec![tell("to", &[append("x")]); 3_500]).await;
    until(async || node.text("to").await.len() == 3_500).await;

    let problem = node.problem("durable_store_hindered").await.unwrap();
    let statement = problem.split('`').nth(1).unwrap();
    assert!(include_str!("../../../../docs/durable/databases.md").contains(statement), "{statement}");
    server.sql(statement).await.unwrap();
    assert_eq!(server.sql("SELECT durable_has_index()").await.unwrap(), "t");
}
