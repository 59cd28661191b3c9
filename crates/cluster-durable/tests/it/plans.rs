//! PostgreSQL's plans after `ANALYZE` has seen tables that are unlike the present ones.
//!
//! Each call here concerns a few rows of large tables, and `pg_stat_statements` counts the buffers of each statement within
//! the procedures. A statement that takes the wrong index reads all of that index.

use std::io;
use std::sync::Arc;

use cluster_durable::store::{
    self, Bytes, Commit, Group, Lookup, Message, Now, Position, Receipt, Scan, Scans, Selection, Store,
};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

/// With keys and ids of 300 bytes, each index of so many rows has over 100 pages.
const ROWS: u32 = 3_000;

/// A statement may descend an index of three levels about ten times, and fetch a row each time.
const BUFFERS_MAX: u32 = 50;

/// Adds states, receipts and due messages to shard 0. `key` is SQL for the receiver of message number `n`.
fn insertions(group: Group, first: u32, last: u32, key: &str) -> String {
    let id = group.id;
    let rows = format!("FROM generate_series({first}, {last}) n, convert_to(rpad(md5(n::text), 300), 'UTF8') name");
    format!(
        "INSERT INTO durable_states SELECT {id}, name, '' {rows};
        INSERT INTO durable_receipts SELECT {id}, 0, 1000 + n, name, '' {rows};
        INSERT INTO durable_messages SELECT {id}, 0, n, name, {key}, 0, '' {rows};"
    )
}

async fn commit(store: &dyn Store, group: Group, fill: impl FnOnce(&mut Commit)) -> io::Result<()> {
    let mut commit = Commit::default();
    commit.head = store.fence(group, 0, 0).await?;
    commit.expected = commit.head.sequence;
    commit.head.sequence += 1;
    commit.head.clock += 1;
    fill(&mut commit);
    let head = commit.head;
    assert_eq!(store.commit(group, &[Arc::new(commit)]).await?, [head]);
    Ok(())
}

/// Writes, reads and removes the rows of the key `k`, with each method that uses the large tables.
async fn use_one_key(store: &dyn Store, group: Group) -> io::Result<()> {
    let position = |id: &'static str| Position { shard: 0, due: 1_000_000, id: id.into() };
    let message = |id| Message { position: position(id), key: "k".into(), failures: 0, body: Bytes::new() };
    let write = |commit: &mut Commit| {
        commit.states.insert("k".into(), Some("state".into()));
        commit.receipts.insert("r".into(), Receipt { expires: commit.head.clock + 2, body: "reply".into() });
        commit.receipt_keys.insert("r".into(), "k".into());
        commit.sent = ["applied", "cancelled", "erased"].map(message).into();
    };
    commit(store, group, write).await?;

    store.read(group, &[0], &[Lookup::State("k".into()), Lookup::Receipt("r".into())], 9).await?;
    store.list(group, 0, "8", 3).await?;
    store.poll(&[(group, position(""))], Now::at(2_000_000)).await?;
    for (key, after) in [(Some("k"), Position::default()), (None, position(""))] {
        let mut scan = Scan::default();
        scan.key = key.map(String::from);
        scan.after = after;
        scan.limit = 8;
        scan.earlier_from = key.is_none().then_some(0);
        let mut scans = Scans::default();
        scans.now = Now::at(2_000_000);
        scans.scans.push(scan);
        assert_eq!(store.due(group, &scans).await?.rows[0].messages.len(), 3);

        let mut selection = Selection::default();
        selection.key = key.map(String::from);
        selection.shards.extend(key.map(|_| 0));
        selection.wants_count = key.is_some();
        selection.limit = 2;
        assert_eq!(store.messages(group, &selection).await?.messages.len(), 2);
    }

    // The second prefix is that of a named timer.
    let cancelled = [&b"can"[..], &[5; 17]].map(|prefix| ("k".into(), prefix.into()));
    commit(store, group, |commit| commit.cancelled.extend(cancelled)).await?;
    let remove = |commit: &mut Commit| {
        commit.consumed.extend(["applied", "cancelled"].map(position));
        commit.erased.insert("k".into());
        commit.states.insert("k".into(), None);
    };
    commit(store, group, remove).await?;
    commit(store, group, |_| {}).await?;
    assert_eq!(store.expire(group, &[0], 100).await?, 1);
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn one_statement_deletes_the_applied_messages_and_the_loop_one_that_is_updated_meanwhile() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    // The second start must not amend the procedure again.
    store::connect(&server.url()).await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    let setup = format!(
        "INSERT INTO durable_messages SELECT {}, 0, n, 'id', 'k', 0, '' FROM generate_series(1, 9) n;
        CREATE SEQUENCE deletions;
        CREATE FUNCTION count_deletion() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('deletions'); RETURN NULL; END $$;
        CREATE TRIGGER counted AFTER DELETE ON durable_messages EXECUTE FUNCTION count_deletion()",
        group.id
    );
    server.sql(&setup).await.unwrap();
    let consume = async |dues: [u64; 3]| {
        let positions = dues.map(|due| Position { shard: 0, due, id: "id".into() });
        commit(&*store, group, |commit| commit.consumed.extend(positions)).await.unwrap();
    };
    let left = "SELECT string_agg(due::text, '' ORDER BY due) FROM durable_messages";
    consume([1, 2, 4]).await;
    assert_eq!(server.sql(left).await.unwrap(), "356789");
    assert_eq!(server.sql("SELECT last_value FROM deletions").await.unwrap(), "1");

    let update = "UPDATE durable_messages SET body = 'mended' WHERE due = 6; DO $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    let beside_update = async {
        server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await.unwrap();
        consume([5, 6, 8]).await;
    };
    tokio::join!(server.sql(update), beside_update).0.unwrap();
    assert_eq!(server.sql(left).await.unwrap(), "379");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_statement_scans_a_table_whatever_analyze_has_seen() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    let options =
        ["--shared_preload_libraries=pg_stat_statements", "--pg_stat_statements.track=all", "--autovacuum=off"];
    server.options.extend(options.map(String::from));
    server.restart().await.unwrap();
    server.sql("CREATE EXTENSION pg_stat_statements").await.unwrap();
    // A procedure's own count is the sum of its statements, so only those that name a large table are judged.
    let buffers = "SELECT (shared_blks_hit + shared_blks_read) / calls, regexp_replace(query, '\\s+', ' ', 'g')
        FROM pg_stat_statements WHERE query ~ '(FROM|INTO) durable_(states|receipts|messages)'";
    let mut wasteful = Vec::new();
    for (seen, rows, key) in [
        ("no_row", 0, "name"),
        ("one_row", 1, "name"),
        ("one_key_with_few_rows", 20, "'busy'"),
        ("one_key", ROWS, "'busy'"),
        ("many_keys", ROWS, "name"),
    ] {
        let store = store::connect(&format!("{}&schema={seen}", server.url())).await.unwrap();
        let group = store.open("g", 2, 0).await.unwrap();
        let sql = async |text: &str| server.sql(&format!("SET search_path = {seen}, public; {text}")).await.unwrap();
        sql(&(insertions(group, 1, rows, key) + "ANALYZE durable_states, durable_receipts, durable_messages")).await;
        use_one_key(&*store, group).await.unwrap();
        sql(&insertions(group, rows + 1, ROWS, key)).await;
        // A connection keeps its plans.
        for planned in ["before", "after"] {
            // The first use of a connection also reads the catalog.
            use_one_key(&*store, group).await.unwrap();
            sql("SELECT pg_stat_statements_reset()").await;
            use_one_key(&*store, group).await.unwrap();
            let counted = sql(buffers).await;
            assert!(counted.contains("DELETE FROM durable_messages"), "the procedures are not tracked: {counted}");
            let is_wasteful = |line: &&str| line.split_once('|').unwrap().0.parse::<u32>().unwrap() > BUFFERS_MAX;
            let lines = counted.lines().filter(is_wasteful);
            wasteful.extend(lines.map(|line| format!("{seen}, planned {planned} the growth: {line}")));
            store.reconnect();
        }
    }
    assert!(wasteful.is_empty(), "{}", wasteful.join("\n"));
}
