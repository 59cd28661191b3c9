//! Moves whose target no longer has what was published there, so that the source may hold the only copy.

use cluster_durable::store;
use outside_tools::skip_without;

use super::rig::{KINDS, Kind, PUBLISHED, Paused, Replica, Stores, fail, is_open, succeed};
use super::{command, contents, fill, run, sqlite};
use crate::fleet::{SHARDS, Step};

async fn remove(url: &str, names: &[&str]) {
    for name in names {
        succeed(url, &["remove", name, "--yes"]).await;
    }
}

/// Each command that names the target fails, says how to go back, and deletes nothing.
async fn check_refusals(source: &str, target: &str) {
    for command in [&["move"][..], &["undo-move"], &["prune", "--yes"], &["move"]] {
        let said = run(source, &[command, &["--to", target]].concat(), &[]).await.expect_err(command[0]);
        assert!(said.contains("only copy") && said.contains("`undo-move --target-is-lost`"), "{command:?}: {said}");
        assert!(!said.contains("`prune`"), "{command:?}: {said}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_repeated_move_fails_if_its_groups_were_removed_and_its_advice_leads_back() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for kind in KINDS {
        let (source, target) = (stores.filled(kind).await, stores.unused(kind));
        succeed(&source, &["move", "--to", &target]).await;
        remove(&target, &["texts", "copies"]).await;
        check_refusals(&source, &target).await;
        succeed(&source, &["undo-move", "--target-is-lost"]).await;
        succeed(&source, &["move", "--to", &target]).await;
        succeed(&source, &["prune", "--to", &target, "--yes"]).await;
        Replica::start(&target, SHARDS).await.unwrap().audit("").await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn one_missing_group_is_enough_and_another_of_its_name_does_not_count() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    // The first group looks served, which must not hide that the second is gone.
    let store = store::connect(&target).await.unwrap();
    store.fence(store.find("copies").await.unwrap().unwrap().0, 0, 1 << 62).await.unwrap();
    remove(&target, &["texts"]).await;
    check_refusals(&source, &target).await;
    store.open("texts", SHARDS, 1).await.unwrap();
    check_refusals(&source, &target).await;

    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    succeed(&target, &["move", "--shards=texts=2"]).await;
    succeed(&target, &["restore", "--replace", &stores.back_up(&target).await]).await;
    check_refusals(&source, &target).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_removal_during_a_move_or_an_undo_leaves_the_source_unprunable() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    let mover = Paused::after(PUBLISHED, &source, &["move", "--to", &target]).await.unwrap();
    let undo = Paused::after(1, &source, &["undo-move", "--to", &target]).await.unwrap();
    remove(&target, &["texts"]).await;
    for command in [undo, mover] {
        assert!(command.resume().await.unwrap_err().contains("only copy"));
        fail(&source, &["prune", "--yes"], "not finished").await;
    }
    succeed(&source, &["undo-move", "--target-is-lost"]).await;
    assert!(is_open(&source).await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_target_that_has_changed_its_shards_still_has_the_groups() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    for later in [&["move", "--shards=texts=2"][..], &["move", "--shards=texts=3"], &["prune", "--yes"]] {
        succeed(&target, later).await;
        succeed(&source, &["move", "--to", &target]).await;
    }
    fail(&source, &["prune"], "has not been checked").await;
    fail(&source, &["prune", "--yes", "--to", &stores.filled(Kind::Sqlite).await], "another target").await;
    succeed(&source, &["prune", "--yes", "--to", &target]).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_group_that_has_moved_on_is_not_taken_for_lost() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (first, second) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&first, &["move", "--to", &second]).await;
    let third = stores.unused(Kind::Sqlite);
    succeed(&second, &["move", "--to", &third]).await;
    succeed(&second, &["prune", "--to", &third, "--yes"]).await;
    let said = run(&first, &["undo-move", "--to", &second], &[]).await.unwrap_err();
    assert!(said.contains("has moved on") && !said.contains("--target-is-lost"), "{said}");
    fail(&first, &["prune", "--to", &second, "--yes"], "`prune --unchecked`").await;
    fail(&first, &["prune", "--unchecked"], "add --yes").await;
    succeed(&first, &["prune", "--unchecked", "--yes"]).await;
    assert!(!succeed(&first, &["groups"]).await.contains("old rows"));
}

#[tokio::test]
async fn a_prune_keeps_the_only_copy_if_the_target_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (source, target) = (sqlite(&dir, "source"), sqlite(&dir, "target"));
    fill(&source, "g").await;
    let meant = contents(&source, "g").await;
    succeed(&source, &["move", "--to", &target]).await;
    std::fs::remove_file(dir.path().join("target")).unwrap();
    for args in [&["prune", "--yes"][..], &["prune", "--yes", "--to", &target], &["prune", "--yes", "--to", &source]] {
        fail(&source, args, "`undo-move --target-is-lost`").await;
    }
    succeed(&source, &["undo-move", "--target-is-lost"]).await;
    assert!(contents(&source, "g").await == meant);
}

#[tokio::test]
async fn a_prune_within_one_store_warns_exactly_if_the_moved_group_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (url, backup) = (sqlite(&dir, "store"), format!("{}/backup", dir.path().display()));
    store::connect(&url).await.unwrap().open("g", 1, 5).await.unwrap();
    succeed(&url, &["backup", &backup]).await;
    succeed(&url, &["move", "--shards=g=2"]).await;
    let warns = |args: &[&str]| {
        let said = String::from_utf8(command(&url, args).output().unwrap().stderr).unwrap();
        assert!(said.contains("the old rows of g"), "{said}");
        said.contains("only copy")
    };
    assert!(!warns(&["prune"]));
    succeed(&url, &["restore", "--replace", &backup]).await;
    assert!(warns(&["prune"]));
    fail(&url, &["prune", "--yes", "--to", &url], "to go back, restore a backup").await;
    // No other command deletes these rows, and `remove` needs them gone.
    assert!(warns(&["prune", "--yes"]));
    succeed(&url, &["remove", "g", "--yes"]).await;
}

/// Runs SQL on a store of either kind.
async fn execute(stores: &Stores, url: &str, sql: &str) {
    if let Some(path) = url.strip_prefix("sqlite:") {
        return rusqlite::Connection::open(path).unwrap().execute_batch(sql).unwrap();
    }
    let schema = url.rsplit_once("schema=").unwrap().1;
    stores.server.sql(&format!("SET search_path = {schema}; {sql}")).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_target_that_has_lost_rows_before_it_was_served_fails_a_move_and_a_prune_and_can_be_undone() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    for (kind, loss) in [
        (Kind::Postgres, "TRUNCATE durable_states"),
        (Kind::Postgres, "TRUNCATE durable_messages"),
        (Kind::Sqlite, "DELETE FROM durable_receipts"),
    ] {
        let target = stores.unused(kind);
        succeed(&source, &["move", "--to", &target]).await;
        execute(&stores, &target, loss).await;
        for command in [&["move"][..], &["prune", "--yes"]] {
            let said = run(&source, &[command, &["--to", &target]].concat(), &[]).await.expect_err(loss);
            assert!(said.contains("only copy") && said.contains("`undo-move`"), "{loss}, {command:?}: {said}");
        }
        succeed(&source, &["undo-move", "--to", &target]).await;
    }
    Replica::start(&source, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn lost_rows_are_also_found_after_a_change_of_shards_and_beside_a_served_group() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let of_open_groups =
        "DELETE FROM durable_states WHERE group_id IN (SELECT id FROM durable_groups WHERE shards > 0)";
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    succeed(&target, &["move", "--shards=texts=2"]).await;
    execute(&stores, &target, of_open_groups).await;
    fail(&source, &["prune", "--yes", "--to", &target], "only copy").await;
    for args in [&["prune", "--yes"], &["move", "--shards=texts=2"], &["move", "--shards=texts=3"]] {
        fail(&target, args, "only copy").await;
    }
    succeed(&target, &["undo-move"]).await;
    succeed(&source, &["prune", "--yes", "--to", &target]).await;

    let (source, target) = (target, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    let store = store::connect(&target).await.unwrap();
    store.fence(store.find("copies").await.unwrap().unwrap().0, 0, 1 << 62).await.unwrap();
    execute(&stores, &target, of_open_groups).await;
    let said = run(&source, &["undo-move", "--to", &target], &[]).await.unwrap_err();
    assert!(said.contains("`undo-move --target-is-lost`") && !said.contains("`prune`"), "{said}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn lost_messages_are_not_undone_beside_a_group_that_may_have_sent_others() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    store::connect(&target).await.unwrap().open("sender", 1, 5).await.unwrap();
    execute(&stores, &target, "DELETE FROM durable_messages").await;
    fail(&source, &["undo-move", "--to", &target], "`undo-move --target-is-lost`").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_served_target_may_have_fewer_rows() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    succeed(&source, &["move", "--to", &target]).await;
    let replica = Replica::start(&target, SHARDS).await.unwrap();
    replica.node.ask("k", &[Step::Erase]).await;
    replica.stop().await;
    assert!(succeed(&target, &["groups"]).await.contains(&format!("texts: {SHARDS} shards, 0 states")));
    succeed(&source, &["move", "--to", &target]).await;
    succeed(&source, &["prune", "--yes", "--to", &target]).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_target_that_was_dropped_or_created_again_names_the_way_back() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Sqlite).await, stores.server.url() + "&dbname=new");
    stores.server.sql("CREATE DATABASE new").await.unwrap();
    succeed(&source, &["move", "--to", &target]).await;
    for change in ["DROP DATABASE new", "CREATE DATABASE new"] {
        stores.server.sql(change).await.unwrap();
        for command in ["move", "undo-move", "prune"] {
            fail(&source, &[command, "--to", &target], "`undo-move --target-is-lost`").await;
        }
    }
    fail(&source, &["move", "--to", &stores.unused(Kind::Sqlite)], "`undo-move --target-is-lost`").await;
}

#[tokio::test]
async fn the_advice_after_a_move_fits_where_its_target_is() {
    let dir = tempfile::tempdir().unwrap();
    let (url, other) = (sqlite(&dir, "store"), sqlite(&dir, "other"));
    let store = store::connect(&url).await.unwrap();
    store.open("g", 1, 5).await.unwrap();
    store::connect(&other).await.unwrap();
    succeed(&url, &["move", "--shards=g=2"]).await;
    fail(&url, &["undo-move", "--to", &other], "leave out --to").await;
    store.fence(store.find("g").await.unwrap().unwrap().0, 0, 1 << 62).await.unwrap();
    fail(&url, &["undo-move"], "run `move --shards g=1`").await;
    fail(&url, &["prune"], "nothing is deleted").await;

    store::connect(&other).await.unwrap().open("h", 1, 5).await.unwrap();
    succeed(&other, &["move", "--to", &url]).await;
    fail(&other, &["undo-move"], "it went to SQLite at").await;
}

#[tokio::test]
async fn a_source_names_its_target_until_the_move_is_undone_or_pruned() {
    let dir = tempfile::tempdir().unwrap();
    let [source, target, other] = ["source", "faraway", "other"].map(|name| sqlite(&dir, name));
    fill(&source, "g").await;
    fill(&other, "g").await;
    let names_target = || {
        let said = command(&source, &["groups"]).output().unwrap().stderr;
        String::from_utf8_lossy(&said).contains("faraway")
    };
    for end in [&["undo-move", "--to", &target][..], &["prune", "--yes", "--to", &target]] {
        succeed(&source, &["move", "--to", &target]).await;
        assert!(names_target());
        fail(&source, &["undo-move", "--to", &other], "faraway").await;
        succeed(&source, end).await;
        assert!(!names_target());
    }
}
