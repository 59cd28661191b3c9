//! Moves and their undoing, killed after each commit, and raced by nodes and by other commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_durable::store::{self, Commit, Group, Lookup, Message, Position, Store};
use outside_tools::skip_without;

use super::rig::{COPIED, FENCED, KINDS, Kind, PLANNED, PUBLISHED, Paused, Replica, Stores, fail, is_open, succeed};
use super::{contents, fill};
use crate::fleet::{SHARDS, append};
use crate::postgres::until;
use crate::stores::bodies;

const NEW_SHARDS: u32 = 7;
const RESHARD: &str = "--shards=texts=7";

/// Without `to`, the move is within the store.
async fn kill_each_step(from: Kind, to: Option<Kind>) {
    let stores = Stores::new().await;
    let mut outcomes = BTreeSet::new();
    for commits in 1.. {
        let source = stores.filled(from).await;
        let target = to.map_or_else(|| source.clone(), |kind| stores.unused(kind));
        let args: &[&str] = if to.is_some() { &["move", RESHARD, "--to", &target] } else { &["move", RESHARD] };
        let Some(paused) = Paused::after(commits, &source, args).await else { break };
        paused.kill().await;

        let old = Replica::start(&source, SHARDS).await;
        let mut new = Replica::start(&target, NEW_SHARDS).await;
        let mut acknowledged = String::new();
        for (side, replica) in [(" old", &old), (" new", &new)] {
            if let Some(replica) = replica
                && !replica.waits_because("").await
            {
                replica.node.ask("k", &[append(side)]).await;
                acknowledged += side;
            }
        }
        if let Some(old) = old {
            old.stop().await;
        }

        succeed(&source, args).await;
        assert!(to.is_none() || !is_open(&source).await, "after {commits} commits");
        if new.is_none() {
            new = Replica::start(&target, NEW_SHARDS).await;
        }
        new.unwrap().audit(&acknowledged).await;
        outcomes.insert(acknowledged);
    }
    assert_eq!(Vec::from_iter(outcomes), ["", " new", " old"], "never both");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_move_to_postgres_that_is_killed_at_each_step_loses_and_doubles_nothing() {
    skip_without!(POSTGRES);
    kill_each_step(Kind::Sqlite, Some(Kind::Postgres)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_move_to_sqlite_that_is_killed_at_each_step_loses_and_doubles_nothing() {
    skip_without!(POSTGRES);
    kill_each_step(Kind::Postgres, Some(Kind::Sqlite)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_change_of_shards_that_is_killed_at_each_step_loses_and_doubles_nothing() {
    skip_without!(POSTGRES);
    for kind in KINDS {
        kill_each_step(kind, None).await;
    }
}

#[tokio::test]
async fn an_undo_overtakes_a_move_at_each_step_and_only_the_source_is_served() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for (from, to) in [(Kind::Sqlite, Kind::Postgres), (Kind::Postgres, Kind::Sqlite)] {
        let source = stores.filled(from).await;
        let target = stores.unused(to);
        for commits in FENCED..=PUBLISHED {
            let mover = Paused::after(commits, &source, &["move", "--to", &target]).await.unwrap();
            assert_eq!(is_open(&target).await, commits == PUBLISHED);
            succeed(&source, &["undo-move", "--to", &target]).await;
            mover.resume().await.unwrap_err();
            assert!(is_open(&source).await && !is_open(&target).await, "after {commits} commits");
        }
        assert!(
            Replica::start(&target, SHARDS).await.unwrap().waits_because("its move to this store was undone").await
        );
        Replica::start(&source, SHARDS).await.unwrap().audit("").await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_undo_that_is_killed_at_each_step_keeps_the_old_rows_and_can_be_run_again() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Postgres).await;
    let target = stores.unused(Kind::Sqlite);
    for to in [&["--to", &target][..], &[]] {
        let undo = [&["undo-move"], to].concat();
        let again = [&["move", RESHARD], to].concat();
        for commits in 1..=3 {
            succeed(&source, &again).await;
            Paused::after(commits, &source, &undo).await.unwrap().kill().await;
            assert!(!(is_open(&source).await && is_open(&target).await));
            if commits < 3 {
                fail(&source, &["prune", "--yes"], "not finished").await;
                fail(&source, &again, "being undone").await;
                succeed(&source, &undo).await;
            }
            fail(&source, &undo, "no move to undo").await;
        }
    }
    Replica::start(&source, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_served_target_is_not_undone_but_can_move_back_once_the_source_is_pruned() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.unused(Kind::Postgres);
    succeed(&source, &["move", "--to", &target]).await;
    let old = Replica::start(&source, SHARDS).await.unwrap();
    assert!(old.waits_because("it has moved to another store").await);
    fail(&source, &["backup", "-"], "it has moved to another store").await;

    // The replica comes between the undo's first step and its look at the target.
    let undo = Paused::after(1, &source, &["undo-move", "--to", &target]).await.unwrap();
    let new = Replica::start(&target, SHARDS).await.unwrap();
    new.node.ask("k", &[append(" new")]).await;
    assert!(undo.resume().await.unwrap_err().contains("has been served"));
    new.node.ask("k", &[append(" still")]).await;

    fail(&target, &["move", "--to", &source], "`prune`").await;
    fail(&source, &["prune", "--to", &target], "add --yes").await;
    succeed(&source, &["prune", "--to", &target, "--yes"]).await;
    assert!(!is_open(&source).await && !succeed(&source, &["groups"]).await.contains("states"));
    fail(&target, &["move", "--to", &source], "is being served").await;
    new.stop().await;
    succeed(&target, &["move", "--to", &source]).await;
    old.audit(" new still").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_restore_opens_a_store_that_has_moved_only_after_its_names_are_removed() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.unused(Kind::Sqlite);
    succeed(&source, &["move", "--to", &target]).await;
    succeed(&source, &["prune", "--to", &target, "--yes"]).await;
    fail(&source, &["restore", &stores.backup], "has moved to another store").await;
    fail(&source, &["restore", "--replace", &stores.backup], "has moved to another store").await;
    assert!(!is_open(&source).await);
    for name in ["texts", "copies"] {
        succeed(&source, &["remove", name, "--yes"]).await;
    }
    succeed(&source, &["restore", &stores.backup]).await;
    assert!(is_open(&source).await);
}

/// A commit that a group's owner could make next.
async fn next_commit(store: &dyn Store, group: Group) -> Commit {
    let mut commit = Commit::default();
    commit.head = store.fence(group, 0, 0).await.unwrap();
    commit.expected = commit.head.sequence;
    commit.head.sequence += 1;
    commit.states.insert("late".into(), Some(commit.head.sequence.to_string().into()));
    commit
}

/// Creates another group, which sends a message to `receiver`.
async fn send_from_new_group(store: &dyn Store, receiver: Group) -> std::io::Result<()> {
    let sender = store.open("newcomer", 1, 1).await.unwrap();
    let mut commit = next_commit(store, sender).await;
    let message = Message { position: Position::default(), key: "k".into(), failures: 0, body: "m".into() };
    commit.forwarded.push((receiver, message));
    store.commit(sender, &[Arc::new(commit)]).await.map(drop)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_commit_before_the_fence_moves_along_and_none_after_it_applies() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for kind in KINDS {
        let source = stores.filled(kind).await;
        let target = stores.unused(kind);
        let store = store::connect(&source).await.unwrap();
        let (group, _) = store.find("texts").await.unwrap().unwrap();
        let mover = Paused::after(PLANNED, &source, &["move", "--to", &target]).await.unwrap();
        let in_time = Arc::new(next_commit(&*store, group).await);
        store.commit(group, std::slice::from_ref(&in_time)).await.unwrap();
        let too_late = Arc::new(next_commit(&*store, group).await);
        mover.resume().await.unwrap();

        assert!(store.commit(group, &[too_late]).await.unwrap_err().to_string().contains("has been moved"));
        store.fence(group, 0, 1 << 62).await.unwrap_err();
        send_from_new_group(&*store, group).await.unwrap_err();
        fail(&source, &["move", "--to", &target], "has created the group \"newcomer\"").await;

        let store = store::connect(&target).await.unwrap();
        let (group, _) = store.find("texts").await.unwrap().unwrap();
        assert_eq!(bodies(&*store, group, &[Lookup::State("late".into())]).await.unwrap()[0], in_time.states["late"]);
        send_from_new_group(&*store, group).await.unwrap();
        fail(&source, &["undo-move", "--to", &target], "served or changed").await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_that_slips_in_before_the_fence_says_why_it_no_longer_serves() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.unused(Kind::Sqlite);
    let mover = Paused::before_lock(&source, &["move", "--to", &target]).await;
    let old = Replica::start(&source, SHARDS).await.unwrap();
    old.node.ask("k", &[append(" late")]).await;
    mover.resume().await.unwrap();
    until(async || old.node.problem("durable_store_fails").await.is_some_and(|it| it.contains("has been moved"))).await;
    Replica::start(&target, SHARDS).await.unwrap().audit(" late").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_fenced_source_belongs_to_one_target_and_no_other_command_takes_its_names() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let other = stores.filled(Kind::Sqlite).await;
    let [abandoned, target] = [(); 2].map(|()| stores.unused(Kind::Sqlite));
    for occupied in [&other, &source] {
        fail(&source, &["move", "--to", occupied], "has a group \"copies\" already").await;
    }
    fail(&source, &["move", "--shards=text=2"], "--shards names \"text\"").await;
    Paused::after(PLANNED, &source, &["move", "--to", &abandoned]).await.unwrap().kill().await;
    Paused::after(COPIED, &source, &["move", "--to", &target]).await.unwrap().kill().await;

    for wrong in [&abandoned, &other, &source] {
        for command in ["move", "undo-move"] {
            fail(&source, &[command, "--to", wrong], "another target").await;
        }
    }
    for side in [&source, &target] {
        fail(side, &["restore", &stores.backup], "not finished").await;
        fail(&other, &["move", "--to", side], "not finished").await;
    }
    fail(&source, &["remove", "texts", "--yes"], "not finished").await;
    fail(&source, &["prune", "--yes"], "not finished").await;

    fail(&target, &["restore", &stores.backup], "`remove` the group here").await;
    succeed(&target, &["remove", "texts", "--yes"]).await;
    fail(&source, &["move", "--to", &target], "cancelled").await;
    succeed(&source, &["undo-move", "--target-is-lost"]).await;
    Replica::start(&source, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_copy_that_differs_is_not_published_and_of_two_runs_only_the_later_one_is() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.server.url();
    let args = ["move", "--to", &target];
    let mover = Paused::after(COPIED, &source, &args).await.unwrap();
    stores.server.sql("UPDATE durable_states SET body = set_byte(body, 0, 9)").await.unwrap();
    assert!(mover.resume().await.unwrap_err().contains("differs from its source"));
    assert!(!is_open(&target).await);

    let earlier = Paused::after(2, &source, &args).await.unwrap();
    succeed(&source, &args).await;
    earlier.resume().await.unwrap_err();
    fail(&source, &["move", "--to", &target, RESHARD], "an earlier run").await;
    Replica::start(&target, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn every_row_outlasts_moves_through_pgbouncer_and_pruning_leaves_one_copy() {
    skip_without!(POSTGRES, PGBOUNCER);
    let stores = Stores::new().await;
    let _pooler = crate::postgres::start_pgbouncer(&stores.server).await;
    let source = stores.unused(Kind::Sqlite);
    let target = stores.server.url() + "&port=6432&schema=shop";
    fill(&source, "a b=c").await;
    let meant = contents(&source, "a b=c").await;
    succeed(&source, &["move", "--to", &target]).await;
    for shards in ["a b=c=128", "a b=c=3"] {
        succeed(&target, &["move", "--shards", shards]).await;
    }
    succeed(&target, &["prune", "--yes"]).await;
    assert!(contents(&target, "a b=c").await == meant);
    assert_eq!(stores.server.sql("SELECT count(*) FROM shop.durable_states").await.unwrap(), "2500");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_target_is_closed_before_the_source_is_watched_and_stays_so_after_a_refusal() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.unused(Kind::Sqlite);
    let args = ["move", "--to", &target];
    let old = Replica::start(&source, SHARDS).await.unwrap();
    old.node.ask("k", &[append(" old")]).await;
    fail(&source, &args, "is being served").await;
    let new = Replica::start(&target, SHARDS).await.unwrap();
    assert!(new.waits_because("its move to this store was undone").await);
    old.stop().await;
    succeed(&source, &args).await;
    new.audit(" old").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_repeat_writes_to_a_published_target_before_it_retires_the_source() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let target = stores.server.url();
    let args = ["move", "--to", &target];
    Paused::after(PUBLISHED, &source, &args).await.unwrap().kill().await;
    let versions = "SELECT xmin FROM durable_groups ORDER BY id";
    let before = stores.server.sql(versions).await.unwrap();
    let repeat = Paused::after(1, &source, &args).await.unwrap();
    assert_ne!(stores.server.sql(versions).await.unwrap(), before, "only a write waits for standbys");
    fail(&source, &["prune"], "not finished").await;
    repeat.resume().await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_view_shows_each_state_once_after_a_change_of_shards_and_after_its_own_repair() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let url = stores.server.url();
    succeed(&url, &["restore", &stores.backup]).await;
    succeed(&url, &["move", RESHARD]).await;
    let shown = "SELECT group_name, key FROM durable_json_states";
    assert_eq!(stores.server.sql(shown).await.unwrap(), "texts|k");
    stores.server.sql("DROP VIEW durable_json_states").await.unwrap();
    store::connect(&url).await.unwrap();
    assert_eq!(stores.server.sql(shown).await.unwrap(), "texts|k");
}
