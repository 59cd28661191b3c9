//! The stores that a move of 0.7.0 has closed stay closed, and this version finishes or undoes that move.
//!
//! Each source was restored from the backup. Each other target had first been closed by a move that was refused.
//!
//! | files | the command had |
//! |---|---|
//! | `moving-*` | fenced the source, and copied a part of the rows |
//! | `moved-*` | ended, and no node has served the target |
//! | `undoing-*` | closed the target of a finished move, but not reopened the source |
//! | `resharded.db` | ended, and given the accounts five shards in the same store |
//!
//! The files `resharded-*` are of 0.8.0. Its move had ended, and the target's accounts had then got five shards. The `prune` that
//! followed there has passed the record of the first move on to the new groups.

use futures_util::future::join_all;
use outside_tools::skip_without;

use super::accounts::{assert_closed, assert_whole, assert_whole_in};
use super::files::{Stores, Tool, path_of};

const MOVING_OUT: &str = "it is being moved:";
const MOVING_IN: &str = "it is being moved to this store";
const MOVED_OUT: &str = "it has moved to another store";
const UNDONE: &str = "its move to this store was undone";

/// Checks the source and the target of two moves: one from SQLite to PostgreSQL, and one the other way.
async fn in_both_directions(stage: &str, check: impl AsyncFn(&Tool, &str, &str)) {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.7.0");
    let checks = [("db", "sql"), ("sql", "db")].map(async |(from, to)| {
        let source = stores.load(&format!("{stage}-from.{from}")).await;
        let target = stores.load(&format!("{stage}-to.{to}")).await;
        check(&tool, &source, &target).await;
    });
    join_all(checks).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_unfinished_move_of_0_7_0_keeps_both_sides_closed_until_it_is_finished() {
    skip_without!(POSTGRES);
    in_both_directions("moving", async |tool, source, target| {
        assert_closed(source, MOVING_OUT).await;
        assert_closed(target, MOVING_IN).await;
        tool.fail(source, &["prune", "--yes"], "not finished").await;
        tool.fail(target, &["restore", &path_of("0.7.0", "wallet.backup")], "not finished").await;
        tool.succeed(source, &["move", "--to", target]).await;
        assert_closed(source, MOVED_OUT).await;
        assert_whole(target).await;
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_unfinished_move_of_0_7_0_is_undone() {
    skip_without!(POSTGRES);
    in_both_directions("moving", async |tool, source, target| {
        tool.succeed(source, &["undo-move", "--to", target]).await;
        assert_closed(target, UNDONE).await;
        assert_whole(source).await;
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn after_a_move_of_0_7_0_only_the_target_is_served_and_the_source_can_be_pruned() {
    skip_without!(POSTGRES);
    in_both_directions("moved", async |tool, source, target| {
        assert_closed(source, MOVED_OUT).await;
        assert_whole(target).await;
        tool.fail(source, &["undo-move", "--to", target], "has been served").await;
        let kept = async || tool.succeed(source, &["groups"]).await.matches("old rows").count();
        assert_eq!(kept().await, 2);
        tool.succeed(source, &["prune", "--to", target, "--yes"]).await;
        assert_eq!(kept().await, 0);
        tool.fail(source, &["restore", &path_of("0.7.0", "wallet.backup")], "has moved to another store").await;
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_finished_move_of_0_7_0_is_undone() {
    skip_without!(POSTGRES);
    in_both_directions("moved", async |tool, source, target| {
        tool.succeed(source, &["undo-move", "--to", target]).await;
        assert_closed(target, UNDONE).await;
        assert_whole(source).await;
    })
    .await;
}

#[tokio::test]
async fn an_unfinished_undo_of_0_7_0_keeps_both_sides_closed_until_it_is_finished() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.7.0");
    let source = stores.load("undoing-from.db").await;
    let target = stores.load("undoing-to.db").await;
    assert_closed(&source, MOVED_OUT).await;
    assert_closed(&target, UNDONE).await;
    tool.fail(&source, &["move", "--to", &target], "being undone").await;
    tool.succeed(&source, &["undo-move", "--to", &target]).await;
    assert_whole(&source).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_change_of_shards_by_0_7_0_is_served_or_undone() {
    let Some(tool) = Tool::find() else { return };
    let (kept, undone) = (Stores::of("0.7.0"), Stores::of("0.7.0"));
    assert_whole_in(&kept.load("resharded.db").await, 5).await;
    let url = undone.load("resharded.db").await;
    tool.succeed(&url, &["undo-move"]).await;
    assert_whole(&url).await;
}

#[tokio::test]
async fn the_target_of_a_move_of_0_8_0_is_recognised_after_a_change_of_its_shards() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.8.0");
    let source = stores.load("resharded-from.db").await;
    let target = stores.load("resharded-to.db").await;
    assert_closed(&source, MOVED_OUT).await;
    let kept = async || tool.succeed(&source, &["groups"]).await.matches("old rows").count();
    assert_eq!(kept().await, 2);
    tool.succeed(&source, &["prune", "--to", &target, "--yes"]).await;
    assert_eq!(kept().await, 0);
    assert_whole_in(&target, 5).await;
}
