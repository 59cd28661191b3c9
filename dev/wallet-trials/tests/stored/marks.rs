//! The hidden rows that `cluster-durable` of 0.10.0 leaves in `durable_groups`. Each store was restored from the backup.

use cluster_durable::store;

use super::accounts::{assert_closed, assert_whole};
use super::files::{Stores, Tool};

#[tokio::test]
async fn a_group_that_0_10_0_has_removed_stays_so_until_init_names_it() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.10.0");
    let url = stores.load("removed.db").await;
    let store = store::connect(&url).await.unwrap();
    tool.succeed(&url, &["init", "--another-service"]).await;
    assert!(!store.expects_group("copies").await.unwrap() && store.expects_group("new").await.unwrap());
    tool.succeed(&url, &["init", "--recreate", "copies"]).await;
    assert!(store.expects_group("copies").await.unwrap());
    assert_whole(&url).await;
}

#[tokio::test]
async fn the_source_of_a_move_of_0_10_0_names_its_target() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.10.0");
    let source = stores.load("moved-from.db").await;
    let [target, other] = [stores.load("moved-to.db").await, stores.load("removed.db").await];
    assert_closed(&source, "it has moved to another store").await;
    tool.fail(&source, &["prune", "--to", &other, "--yes"], r#"it went to SQLite at "/tmp/stored/moved-to.db""#).await;
    tool.succeed(&source, &["undo-move", "--to", &target]).await;
    assert_whole(&source).await;
}

#[tokio::test]
async fn the_groups_of_an_unfinished_export_of_0_10_0_are_not_removed() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.10.0");
    let url = stores.load("exporting.db").await;
    assert_closed(&url, "it is being exported").await;
    for group in ["accounts", "payouts"] {
        tool.fail(&url, &["remove", group, "--yes"], "may be the only copy").await;
        tool.succeed(&url, &["reopen", group]).await;
    }
    assert_whole(&url).await;
}

#[tokio::test]
async fn the_groups_that_an_export_of_0_10_0_has_closed_stay_so_until_they_are_reopened() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.10.0");
    let url = stores.load("exported.db").await;
    assert_closed(&url, "it has moved to another store").await;
    for group in ["accounts", "payouts"] {
        tool.succeed(&url, &["reopen", group]).await;
    }
    assert_whole(&url).await;
}
