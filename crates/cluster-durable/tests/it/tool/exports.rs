//! An export that moves its group closes it, and one that copies it does not.

use cluster_durable::store::{self, Arbiter};
use cluster_durable::{DurableError, Settings};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use super::rig::{Paused, Replica, fail, succeed};
use super::{command, contents, fill, run, sqlite};
use crate::fleet::{S, SHARDS, append};
use crate::node::Node;

async fn replica(url: &str) -> Node {
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    Node::start(store::connect(url).await.unwrap(), settings).await
}

/// The node runs on this thread, so it stands still until the command has ended.
async fn export_beside_a_paused_node(url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let paused = replica(url).await;
    paused.ask("k", &[append("first")]).await;
    let export = command(url, &["export", "texts", "-", "--close"]).output().unwrap();
    assert!(export.status.success(), "{}", String::from_utf8_lossy(&export.stderr));
    let late: Result<_, DurableError> = paused.texts.ask("k", vec![append(" late")], 2 * S).await;
    assert!(late.is_err(), "{late:?}");
    let restarted = Replica::start(url, SHARDS).await.unwrap();
    assert!(restarted.waits_because("it has moved to another store").await);
    restarted.stop().await;

    let target = sqlite(&dir, "target");
    run(&target, &["import", "-"], &export.stdout).await.unwrap();
    assert_eq!(replica(&target).await.text("k").await, "first");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_node_writes_after_an_export_that_closes_on_sqlite() {
    export_beside_a_paused_node(&sqlite(&tempfile::tempdir().unwrap(), "store")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_node_writes_after_an_export_that_closes_on_postgres() {
    skip_without!(POSTGRES);
    export_beside_a_paused_node(&Postgres::new().await.unwrap().url()).await;
}

#[tokio::test]
async fn an_export_must_say_whether_its_group_stays_open() {
    let dir = tempfile::tempdir().unwrap();
    let url = sqlite(&dir, "store");
    let store = store::connect(&url).await.unwrap();
    store.open("g", SHARDS, 5).await.unwrap();
    fail(&url, &["export", "g", "-"], "<--close|--keep-open>").await;
    fail(&url, &["export", "g", "-", "--close", "--keep-open"], "cannot be used with").await;
    fail(&url, &["export", "g", dir.path().join("store").to_str().unwrap(), "--close"], "exists").await;
    run(&url, &["export", "g", "-", "--keep-open"], &[]).await.unwrap();
    fail(&url, &["reopen", "g"], "not of this group").await;
    assert!(store.find("g").await.unwrap().is_some());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_export_that_closes_is_repeated_or_taken_back_and_its_rows_stay_until_they_are_removed() {
    skip_without!(POSTGRES);
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::new().await.unwrap());
    for url in [sqlite(&dir, "store"), server.url()] {
        fill(&url, "g").await;
        fill(&url, "other").await;
        let (meant, other) = (contents(&url, "g").await, contents(&url, "other").await);
        let close = ["export", "g", "-", "--close"];
        Paused::after(1, &url, &close).await.unwrap().kill().await;
        assert!(contents(&url, "g").await.is_none());
        fail(&url, &["remove", "g", "--yes"], "may be the only copy").await;
        let listed = succeed(&url, &["groups"]).await;
        assert!(listed.contains("g: the source of an unfinished `export --close`, 2500"), "{listed}");
        assert!(listed.contains("g: closed, because it is being exported"), "{listed}");
        succeed(&url, &["reopen", "g"]).await;
        assert!(contents(&url, "g").await == meant);

        let overtaken = Paused::after(1, &url, &close).await.unwrap();
        succeed(&url, &["reopen", "g"]).await;
        assert!(overtaken.resume().await.unwrap_err().contains("another command"));

        Paused::after(1, &url, &close).await.unwrap().kill().await;
        let export = run(&url, &close, &[]).await.unwrap();
        assert!(succeed(&url, &["groups"]).await.contains("g: old rows that an export has kept until `remove`, 2500"));
        run(&url, &["backup", "-"], &[]).await.unwrap();
        assert!(run(&url, &["import", "-"], &export).await.unwrap_err().contains("`remove` or `reopen`"));
        fail(&url, &["remove", "g"], "once its file has been imported").await;
        succeed(&url, &["remove", "g", "--yes"]).await;
        assert_eq!(succeed(&url, &["groups"]).await.lines().count(), 1);
        run(&url, &["import", "-"], &export).await.unwrap();
        assert!(contents(&url, "g").await == meant && contents(&url, "other").await == other);
    }
}
