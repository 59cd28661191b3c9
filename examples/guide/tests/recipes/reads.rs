//! Counts the commits behind the page's table of what a read costs.

use std::time::Duration;

use futures_util::future::try_join_all;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::task::JoinSet;
use tokio_postgres::Client;

use crate::fixtures::{Command, TIMEOUT, connect, nodes, serve_bank};

/// PostgreSQL gives an id only to a transaction that writes. The count includes the node's few heartbeats.
async fn commits_during(db: &Client, work: impl Future) -> i64 {
    let next_id = async || db.query_one("SELECT txid_current()", &[]).await.unwrap().get::<_, i64>(0);
    let before = next_id().await;
    work.await;
    next_id().await - before - 1
}

#[tokio::test]
async fn a_read_needs_a_commit_which_concurrent_reads_share() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let mut tasks = JoinSet::new();
    let db = connect(&server, &mut tasks).await;
    let [node] = nodes().await;
    let accounts = serve_bank(&node, &server.url()).await;
    let keys = Vec::from_iter((0..64).map(|number| number.to_string()));
    try_join_all(keys.iter().map(|key| accounts.ask(key, Command::Deposit(1), TIMEOUT))).await.unwrap();

    for key in &keys[..10] {
        let read = async { accounts.read(key, None, TIMEOUT).await.unwrap() };
        assert!(commits_during(&db, read).await >= 1);
        let no_change = async { accounts.ask(key, Command::Deposit(0), TIMEOUT).await.unwrap() };
        assert!(commits_during(&db, no_change).await >= 1);
    }
    let reads = async { try_join_all(keys.iter().map(|key| accounts.read(key, None, TIMEOUT))).await.unwrap() };
    let commits = commits_during(&db, reads).await;
    assert!(commits <= 32, "64 concurrent reads took {commits} commits");

    // This lock stops writes, and lets a plain `SELECT` pass.
    db.batch_execute("BEGIN; LOCK durable_shards IN EXCLUSIVE MODE").await.unwrap();
    assert!(accounts.read("0", None, Duration::from_millis(300)).await.is_err());
    db.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(accounts.read("0", None, TIMEOUT).await.unwrap().state, 1);
}
