//! What the commit of a named timer reads. It shares that commit with the node's other entities.

use std::time::Duration;

use cluster_durable::{Settings, store};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, Step, append};
use crate::floors::Transaction;
use crate::node::Node;
use crate::postgres::until;

const HOUR: Duration = Duration::from_secs(3600);

fn set(name: impl ToString, delay: Duration) -> Step {
    Step::Timer(name.to_string(), vec![append("x")], delay)
}

fn cancel(name: impl ToString) -> Step {
    Step::Cancel(name.to_string())
}

/// A server that counts the buffers of each statement, and a node on it.
async fn counting_server() -> (Postgres, Node) {
    let mut server = Postgres::new().await.unwrap();
    let options =
        ["--shared_preload_libraries=pg_stat_statements", "--pg_stat_statements.track=all", "--autovacuum=off"];
    server.options.extend(options.map(String::from));
    server.restart().await.unwrap();
    server.sql("CREATE EXTENSION pg_stat_statements").await.unwrap();
    let node = Node::start(store::connect(&server.url()).await.unwrap(), Settings::default()).await;
    (server, node)
}

/// Applies each request to the key `k`, and returns the buffers for each deletion of a timer's earlier setting.
async fn buffers_of(server: &Postgres, node: &Node, requests: &[Vec<Step>]) -> u32 {
    server.sql("SELECT pg_stat_statements_reset()").await.unwrap();
    for steps in requests {
        node.ask("k", steps).await;
    }
    let buffers = "SELECT max((shared_blks_hit + shared_blks_read) / calls) FROM pg_stat_statements
        WHERE query ~ '^DELETE FROM durable_messages.*_withdrawn_'";
    server.sql(buffers).await.unwrap().parse().expect("the deletions are counted")
}

/// A deletion descends an index of up to three levels, and visits two rows twice each.
const BUFFERS_MAX: u32 = 10;

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn setting_renewing_and_cancelling_pass_no_other_message_of_the_entity() {
    skip_without!(POSTGRES);
    let (server, node) = counting_server().await;
    for _ in 0..3 {
        node.ask("k", &vec![Step::Send("k".into(), vec![], HOUR); 3_000]).await;
    }
    let set_all = Vec::from_iter((0..500).map(|name| set(name, HOUR)));
    let cancel_all = Vec::from_iter((0..500).map(cancel));
    for (what, steps, rows) in [
        ("set", &set_all, "9500"),
        ("renew", &set_all, "9500"),
        ("cancel", &cancel_all, "9000"),
        ("cancel again", &cancel_all, "9000"),
    ] {
        let buffers = buffers_of(&server, &node, std::slice::from_ref(steps)).await;
        assert!(buffers <= BUFFERS_MAX, "{what}: {buffers}");
        assert_eq!(server.sql("SELECT count(*) FROM durable_messages").await.unwrap(), rows, "{what}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn behind_a_long_transaction_a_timer_does_not_pass_its_own_deleted_settings() {
    skip_without!(POSTGRES);
    let (server, node) = counting_server().await;
    node.ask("k", &[]).await;
    let _backup = Transaction::begin(&server, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
    // With a body of this size, a page of the table holds only four settings.
    let renew = Step::Timer("idle".into(), vec![append(&"x".repeat(1_700))], HOUR);
    for _ in 0..200 {
        node.ask("k", std::slice::from_ref(&renew)).await;
    }
    for (what, requests, rows) in [
        ("renew", vec![vec![renew.clone()]; 5], "1"),
        ("cancel", vec![vec![cancel("idle")]; 5], "0"),
        ("set after a cancellation", vec![vec![renew.clone()]], "1"),
        ("run", vec![vec![set("idle", Duration::ZERO)]], "0"),
        ("set after a run", vec![vec![renew]], "1"),
    ] {
        let buffers = buffers_of(&server, &node, &requests).await;
        assert!(buffers <= BUFFERS_MAX, "{what}: {buffers}");
        server.until("SELECT count(*) FROM durable_messages", rows).await.unwrap();
    }
    assert_eq!(node.text("k").await, "x");
}

/// A session keeps the plan of its first look for the index, which a poll makes.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_commit_does_not_scan_the_catalog_for_the_index() {
    skip_without!(POSTGRES);
    let (server, node) = counting_server().await;
    node.ask("k", &[set("idle", HOUR)]).await;
    for change in ["SELECT", "DROP INDEX durable_messages_by_name"] {
        server.sql(change).await.unwrap();
        buffers_of(&server, &node, &vec![vec![set("idle", HOUR)]; 50]).await;
        let buffers = "SELECT coalesce(max((shared_blks_hit + shared_blks_read) / calls), 0) FROM pg_stat_statements
            WHERE query ~ 'FROM pg_index WHERE indexrelid' AND calls >= 50";
        let buffers: u32 = server.sql(buffers).await.unwrap().parse().unwrap();
        // A look-up reads one or two pages of the catalog's index, and one row.
        assert!(buffers <= 3, "{change}: {buffers}");
    }
}

/// SQLite caches 2 MiB of its file, so each pass over more than that shows in what the store's thread reads.
#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn on_sqlite_setting_renewing_and_cancelling_pass_no_other_message_of_the_entity() {
    const KEY_LEN: usize = 500;
    const MESSAGES: usize = 8_000;
    let bytes_read = async || {
        let counts = tokio::task::spawn_blocking(|| std::fs::read_to_string("/proc/thread-self/io"));
        let counts = counts.await.unwrap().unwrap();
        counts.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse::<usize>().unwrap()
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().max_blocking_threads(1).thread_keep_alive(HOUR).build().unwrap().block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let store = store::connect(&format!("sqlite:{}", dir.path().join("a.db").display())).await.unwrap();
        let (node, key) = (Node::start(store, Settings::default()).await, "k".repeat(KEY_LEN));
        for _ in 0..8 {
            node.ask(&key, &vec![Step::Send(key.clone(), vec![], HOUR); MESSAGES / 8]).await;
        }
        assert!(bytes_read().await > MESSAGES * KEY_LEN, "the store's reads are counted");
        let set_all = Vec::from_iter((0..100).map(|name| set(name, HOUR)));
        let cancel_all = Vec::from_iter((0..100).map(cancel));
        for (what, steps) in [("set", &set_all), ("renew", &set_all), ("cancel", &cancel_all)] {
            let before = bytes_read().await;
            node.ask(&key, steps).await;
            // A checkpoint can read as much as a few passes do, whereas a scan for each timer would make 100.
            let passes = (bytes_read().await - before) / (MESSAGES * KEY_LEN);
            assert!(passes < 5, "{what}: {passes}");
        }
    });
}

/// The owner's memory of a timer must not hide a setting that it has not made itself.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_setting_that_a_restore_has_brought_back_is_replaced() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = Node::start_as_replica(&server.url(), store::Options::default()).await;
    node.ask("k", &[set("idle", HOUR)]).await;
    server
        .sql("CREATE TABLE messages AS TABLE durable_messages; CREATE TABLE shards AS TABLE durable_shards")
        .await
        .unwrap();
    for _ in 0..3 {
        node.ask("k", &[set("idle", HOUR)]).await;
    }
    let restore = "LOCK durable_shards; DELETE FROM durable_messages; INSERT INTO durable_messages TABLE messages;
        DELETE FROM durable_shards; INSERT INTO durable_shards TABLE shards";
    server.sql(restore).await.unwrap();
    node.ask("k", &[cancel("idle")]).await;
    assert_eq!(server.sql("SELECT count(*) FROM durable_messages").await.unwrap(), "0");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_upgrade_leaves_the_index_of_a_large_table_to_the_operator_whom_health_tells() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(include_str!("../../../../dev/stored/0.8.0/schema.sql")).await.unwrap();
    let timers = "INSERT INTO durable_messages SELECT 99, 0, n, '', '', 0, repeat('x', 1500)::bytea FROM generate_series(1, 24000) n";
    server
        .sql("INSERT INTO durable_format VALUES (1); INSERT INTO durable_migrations SELECT generate_series(1, 7)")
        .await
        .unwrap();
    server.sql(timers).await.unwrap();
    let node = Node::start(store::connect(&server.url()).await.unwrap(), Settings::default()).await;
    let settings = "SELECT count(*) FROM durable_messages WHERE key = 'k'";
    for _ in 0..3 {
        node.ask("k", &[set("idle", HOUR)]).await;
    }
    assert_eq!(server.sql(settings).await.unwrap(), "1");

    until(async || node.problem("durable_store_hindered").await.is_some()).await;
    let problem = node.problem("durable_store_hindered").await.unwrap();
    let statement = problem.split('`').nth(1).unwrap();
    assert!(include_str!("../../../../docs/durable/databases.md").contains(statement), "{statement}");
    server.sql(statement).await.unwrap();
    node.ask("k", &[set("idle", S)]).await;
    until(async || node.text("k").await == "x" && node.problem("durable_store_hindered").await.is_none()).await;
    assert_eq!(server.sql(settings).await.unwrap(), "0");
    server
        .until("SELECT idx_scan > 0 FROM pg_stat_user_indexes WHERE indexrelname = 'durable_messages_by_name'", "t")
        .await
        .unwrap();
}
