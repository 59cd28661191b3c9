//! Audits the tables of the recipe for a history against the lines that were acknowledged.
#![allow(clippy::disallowed_methods, reason = "the task of the recipe's connection ends with its client")]

use cluster_durable::DurableError;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::task::{JoinSet, block_in_place};

use crate::fixtures::{TIMEOUT, connect, group, nodes, serve};

include!(block!("a-history-in-your-own-table-2.rust"));

const TABLES: &str = include_str!(block!("a-history-in-your-own-table-1.sql"));
const PAGE_QUERY: &str = include_str!(block!("a-history-in-your-own-table-3.sql"));

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_line_is_archived_once_through_a_crash_of_the_database_and_in_order_through_repeats() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    let url = server.url();
    server.sql(TABLES).await.unwrap();
    // Line 23 fails in its first statement, and line 24 in its second, after its row has been committed.
    server.sql("ALTER TABLE lines ADD CONSTRAINT fault CHECK (number <> 23)").await.unwrap();
    server.sql("ALTER TABLE last_lines ADD CONSTRAINT fault CHECK (number <> 24)").await.unwrap();
    let [node] = nodes().await;
    let rooms = group(&node);
    let archive = group(&node);
    serve(&archive, Archive { url: url.clone() }, &url, Archive::settings()).await;
    serve(&rooms, Rooms, &url, Settings::default()).await;

    for (room, text) in [("hall", "\0"), ("\0", "hello"), ("hall", &"x".repeat(2_001))] {
        assert!(matches!(rooms.ask(room, text.into(), TIMEOUT).await, Err(DurableError::Rejected(_))));
    }
    rooms.ask("attic", "alone".into(), TIMEOUT).await.unwrap();
    let lines = Vec::from_iter((1..=25).map(|number| (number, format!("line {number}"))));
    for (number, text) in &lines {
        assert_eq!(rooms.ask("hall", text.clone(), TIMEOUT).await.unwrap(), *number);
        if *number == 10 {
            // The crash blocks until the server has ended, which can wait for a connection that the archive is opening.
            block_in_place(|| server.crash());
            server.restart().await.unwrap();
        }
    }
    // The later lines wait behind the one that fails.
    for (table, last_inserted, waiting) in [("lines", "22", "3"), ("last_lines", "24", "2")] {
        let messages = "SELECT count(*), count(*) FILTER (WHERE failures > 0) FROM durable_messages";
        server.until(messages, &format!("{waiting}|1")).await.unwrap();
        server.until("SELECT max(number) FROM lines WHERE room = 'hall'", last_inserted).await.unwrap();
        server.sql(&format!("ALTER TABLE {table} DROP CONSTRAINT fault")).await.unwrap();
    }
    server.until("SELECT count(*) FROM durable_messages", "0").await.unwrap();

    let mut tasks = JoinSet::new();
    let db = connect(&server, &mut tasks).await;
    let page_before = async |number: i64| {
        let rows = db.query(PAGE_QUERY, &[&"hall", &number]).await.unwrap();
        Vec::<(i64, String)>::from_iter(rows.iter().rev().map(|row| (row.get(0), row.get(1))))
    };
    assert_eq!(page_before(i64::MAX).await, lines);
    assert_eq!(page_before(6).await, lines[..5]);
    assert_eq!(server.sql("TABLE last_lines ORDER BY room").await.unwrap(), "attic|1|alone\nhall|25|line 25");
    let recent = rooms.read("hall", None, TIMEOUT).await.unwrap().state;
    assert_eq!(Vec::from_iter(recent.into_iter().map(|line| (line.number, line.text))), lines[5..]);
}
