//! Nodes that outlive their group, because a command has changed the store while they were paused.

use cluster_durable::store::{self, Arbiter};
use cluster_durable::{Durable, Settings};
use cluster_manager::{Authority, Cluster, ClusterBuilder, Roster};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use super::rig::{Paused, succeed};
use super::{command, sqlite};
use crate::fleet::{S, SHARDS, Step, Texts, append};
use crate::node::Node;
use crate::postgres::until;

const REPLACED: &str = "durable_group_replaced";

/// The first node, `old`, is the only voter.
struct Nodes {
    authority: Authority,
    arbiter: Arbiter,
    old: Node,
}

async fn start(builder: ClusterBuilder, arbiter: Arbiter, url: &str) -> Node {
    let cluster = builder.start().await.unwrap();
    if arbiter == Arbiter::Voters {
        cluster.set_roster(Roster::new(["old"]).unwrap()).unwrap();
    }
    let texts = Durable::new(&cluster, "texts", SHARDS).unwrap();
    let mut settings = Settings::default();
    settings.arbiter = Some(arbiter);
    texts.serve(Texts, store::connect(url).await.unwrap(), settings).await.unwrap();
    Node { cluster, texts }
}

impl Nodes {
    async fn new(arbiter: Arbiter, url: &str) -> Self {
        let authority = Cluster::local_authority("test").unwrap();
        let old = start(Cluster::local("old", &authority), arbiter, url).await;
        old.ask("k", &[append("first")]).await;
        Self { authority, arbiter, old }
    }

    async fn add(&self, url: &str) -> Node {
        let builder = Cluster::local("new", &self.authority).seeds([self.old.cluster.local_addr().to_string()]);
        start(builder, self.arbiter, url).await
    }

    async fn until_old_is_unready(&self, words: &str) {
        until(async || self.old.problem(REPLACED).await.is_some_and(|text| text.contains(words))).await;
        assert!(!self.old.cluster.health().await.is_ready());
    }
}

/// The nodes run on this thread, so they stand still until the command has ended.
fn run_during_pause(url: &str, args: &[&str]) {
    let output = command(url, args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

async fn restore_during_pause(arbiter: Arbiter, url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let backup = format!("{}/backup", dir.path().display());
    let nodes = Nodes::new(arbiter, url).await;
    succeed(url, &["backup", &backup]).await;
    nodes.old.ask("k", &[append(" later")]).await;
    run_during_pause(url, &["restore", "--replace", &backup]);
    let new = nodes.add(url).await;
    nodes.until_old_is_unready("has replaced the group").await;
    assert_eq!(new.text("k").await, "first");
    for key in 0..32 {
        new.ask(&key.to_string(), &[append("x")]).await;
    }
    assert!(!nodes.old.cluster.health().await.is_ready());
    // The handler's time spans a heartbeat of each node.
    new.ask("k", &[Step::Wait(2 * S)]).await;
    for node in [&nodes.old, &new] {
        assert_eq!(node.problem("durable_other_database").await, None, "{}", node.cluster.node());
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_that_was_paused_during_a_restore_gives_way_on_postgres() {
    skip_without!(POSTGRES);
    restore_during_pause(Arbiter::Store, &Postgres::new().await.unwrap().url()).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_that_was_paused_during_a_restore_gives_way_on_sqlite() {
    restore_during_pause(Arbiter::Store, &sqlite(&tempfile::tempdir().unwrap(), "store")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_voter_that_was_paused_during_a_restore_gives_way() {
    restore_during_pause(Arbiter::Voters, &sqlite(&tempfile::tempdir().unwrap(), "store")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_node_does_not_give_way_to_one_that_has_restored_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (url, copy, backup) = (sqlite(&dir, "store"), sqlite(&dir, "copy"), format!("{}/backup", dir.path().display()));
    let nodes = Nodes::new(Arbiter::Voters, &url).await;
    succeed(&url, &["backup", &backup]).await;
    succeed(&copy, &["restore", &backup]).await;
    let new = nodes.add(&copy).await;
    until(async || new.cluster.health().await.to_string().contains("another database")).await;
    // The handler's time spans a look of the old node at its store.
    assert_eq!(nodes.old.ask("k", &[Step::Wait(2 * S), append("!")]).await, "first!".len());
    assert_eq!([nodes.old.problem(REPLACED).await, new.problem(REPLACED).await], [None, None]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_node_does_not_give_way_to_a_group_that_was_created_in_an_emptied_database() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let nodes = Nodes::new(Arbiter::Voters, &server.url()).await;
    server.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public").await.unwrap();
    store::connect(&server.url()).await.unwrap().open("texts", SHARDS, 1 << 62).await.unwrap();
    let new = nodes.add(&server.url()).await;
    nodes.until_old_is_unready("leads to another database").await;
    until(async || new.cluster.health().await.to_string().contains("old serves this group from another database"))
        .await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_whose_group_has_moved_is_unready_until_the_move_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let (url, target) = (sqlite(&dir, "store"), sqlite(&dir, "target"));
    store::connect(&url).await.unwrap().open("texts", SHARDS, 1).await.unwrap();
    let mover = Paused::before_lock(&url, &["move", "--to", &target]).await;
    let nodes = Nodes::new(Arbiter::Store, &url).await;
    mover.resume().await.unwrap();
    nodes.until_old_is_unready("has been moved or removed").await;
    succeed(&url, &["undo-move", "--to", &target]).await;
    until(async || nodes.old.cluster.health().await.is_ready()).await;
    assert_eq!(nodes.old.text("k").await, "first");
}
