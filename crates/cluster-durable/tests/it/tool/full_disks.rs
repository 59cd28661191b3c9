//! Changes of shards on SQLite, on disks with little room.

use cluster_durable::store;
use outside_tools::skip_without;
use tempfile::TempDir;

use super::rig::on_own_disk;
use super::sqlite;

/// Gives each key a remembered id and a timer, in no common order. Returns the file's length.
async fn fill(dir: &TempDir, keys: u32) -> u64 {
    store::connect(&sqlite(dir, "store")).await.unwrap().open("g", 4, 1).await.unwrap();
    let path = dir.path().join("store");
    let rows = format!("WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < {keys}) INSERT INTO");
    let (key, id) = ("'account ' || (n * 7919 % 1000003)", "CAST(printf('%21d', n * 104729 % 1000003) AS BLOB)");
    let inserts = format!(
        "{rows} durable_states SELECT 1, {key}, zeroblob(40) FROM r;
        {rows} durable_receipts SELECT 1, {id}, n % 4, n, zeroblob(40) FROM r;
        {rows} durable_messages SELECT 1, n % 4, n, {id}, {key}, 0, zeroblob(40) FROM r"
    );
    rusqlite::Connection::open(&path).unwrap().execute_batch(&inserts).unwrap();
    path.metadata().unwrap().len()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_change_of_shards_needs_room_for_little_more_than_a_second_copy() {
    skip_without!(UNSHARE);
    let dir = tempfile::tempdir().unwrap();
    let length = fill(&dir, 100_000).await;
    let (has_succeeded, said) = on_own_disk(&dir, length * 5 / 2, r#""$TOOL" move --shards g=16"#);
    assert!(has_succeeded && said.contains("100000 states, 100000 rows of remembered ids, 100000 messages"), "{said}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_change_of_shards_that_runs_out_of_room_can_be_undone() {
    skip_without!(UNSHARE);
    let dir = tempfile::tempdir().unwrap();
    let length = fill(&dir, 10_000).await;
    let script = r#""$TOOL" groups > before
        for attempt in 1 2; do "$TOOL" move --shards g=16 && exit 1; done
        "$TOOL" undo-move; "$TOOL" groups > after; cmp before after"#;
    for tenths in 11..=20 {
        let (has_succeeded, said) = on_own_disk(&dir, length * tenths / 10, script);
        assert!(has_succeeded && said.contains("disk is full"), "with {tenths} tenths: {said}");
    }
}
