//! Backups and restores of whole stores, and the nodes that start during a restore or an import.

use std::io::Read as _;
use std::sync::Arc;

use cluster_durable::store::{self, Bytes, Commit, Lookup, Message, Position, Receipt};
use outside_tools::skip_without;

use super::rig::{KINDS, Kind, Paused, Replica, Stores, fail, is_open, succeed};
use super::{ROWS, command, contents, fill, key, run, sqlite};
use crate::fleet::{SHARDS, append};
use crate::stores::bodies;

#[tokio::test]
async fn a_backup_has_all_groups_as_they_were_at_one_moment() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for (from, to) in [(Kind::Sqlite, Kind::Postgres), (Kind::Postgres, Kind::Sqlite)] {
        let url = stores.unused(from);
        fill(&url, "a").await;
        fill(&url, "b").await;
        let meant = [contents(&url, "a").await, contents(&url, "b").await];
        // A pipe holds less than the first page, so the backup stands within the states of `a`.
        let mut child = command(&url, &["backup", "-"]).spawn().unwrap();
        let mut backup = vec![0; 10_000];
        child.stdout.as_mut().unwrap().read_exact(&mut backup).unwrap();

        let store = store::connect(&url).await.unwrap();
        let mut commit = Commit::default();
        commit.expected = 77;
        commit.head.sequence = 78;
        commit.states.insert(key(0), Some("debited".into()));
        let credit = Message { position: Position::default(), key: key(0), failures: 0, body: "credit".into() };
        commit.forwarded.push((store.find("b").await.unwrap().unwrap().0, credit));
        store.commit(store.find("a").await.unwrap().unwrap().0, &[Arc::new(commit)]).await.unwrap();
        assert!(contents(&url, "b").await != meant[1]);

        backup.extend(child.wait_with_output().unwrap().stdout);
        let restored = stores.unused(to);
        run(&restored, &["restore", "-"], &backup).await.unwrap();
        assert!([contents(&restored, "a").await, contents(&restored, "b").await] == meant);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_restore_replaces_its_whole_store_and_nothing_else() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let own = stores.server.url();
    succeed(&own, &["restore", &stores.backup]).await;
    let neighbour = stores.filled(Kind::Postgres).await;
    stores.server.sql("CREATE TABLE orders AS SELECT 5 AS amount").await.unwrap();
    let backup = run(&own, &["backup", "-"], &[]).await.unwrap();
    for url in [&own, &neighbour] {
        let replica = Replica::start(url, SHARDS).await.unwrap();
        replica.node.ask("k", &[append(" later")]).await;
        replica.stop().await;
    }
    stores.server.sql("UPDATE orders SET amount = 10").await.unwrap();

    assert!(run(&own, &["restore", "-"], &backup).await.unwrap_err().contains("add --replace"));
    run(&own, &["restore", "-", "--replace"], &backup).await.unwrap();
    assert_eq!(succeed(&own, &["groups"]).await, succeed("no store", &["verify", &stores.backup]).await);
    assert_eq!(
        stores.server.sql("SELECT amount, (SELECT count(*) FROM durable_states) FROM orders").await.unwrap(),
        "10|1"
    );
    Replica::start(&own, SHARDS).await.unwrap().audit("").await;
    Replica::start(&neighbour, SHARDS).await.unwrap().audit(" later").await;
}

#[tokio::test]
async fn a_restore_deletes_no_group_that_its_backup_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let store_with = async |file: &str, names: &[&str]| {
        let url = sqlite(&dir, file);
        for name in names {
            store::connect(&url).await.unwrap().open(name, 1, 5).await.unwrap();
        }
        url
    };
    let backup = run(&store_with("other", &["orders"]).await, &["backup", "-"], &[]).await.unwrap();
    for (file, names) in [("apart", &["accounts"][..]), ("overlapping", &["accounts", "orders"])] {
        let url = store_with(file, names).await;
        let before = succeed(&url, &["groups"]).await;
        for args in [&["restore", "-", "--replace"][..], &["restore", "-"]] {
            let said = run(&url, args, &backup).await.unwrap_err();
            assert!(said.contains(r#"the groups ["accounts"], which the backup lacks"#), "{said}");
            assert_eq!(succeed(&url, &["groups"]).await, before);
        }
        succeed(&url, &["remove", "accounts", "--yes"]).await;
        run(&url, &["restore", "-", "--replace"], &backup).await.unwrap();
        assert!(succeed(&url, &["groups"]).await.starts_with("orders: 1 shards"));
    }
}

#[tokio::test]
async fn a_restore_replaces_only_the_groups_of_the_store_that_its_backup_was_taken_from() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other, copy] = ["own", "other", "copy"].map(|file| sqlite(&dir, file));
    let backup_of = async |url: &str| run(url, &["backup", "-"], &[]).await.unwrap();
    let origin_of =
        async |url: &str| store::connect(url).await.unwrap().find("accounts").await.unwrap().unwrap().0.origin;
    let replace = async |url: &str, backup: &[u8]| run(url, &["restore", "-", "--replace"], backup).await;
    // Origins that are this close could also be those of a group and its copy.
    for (url, origin) in [(&own, 1 << 60), (&other, (1 << 60) + 1)] {
        store::connect(url).await.unwrap().open("accounts", 1, origin).await.unwrap();
    }
    let first = backup_of(&own).await;
    replace(&copy, &first).await.unwrap();
    for (url, backup) in [(&own, backup_of(&other).await), (&own, backup_of(&copy).await), (&copy, first.clone())] {
        let before = origin_of(url).await;
        let said = replace(url, &backup).await.unwrap_err();
        assert!(said.contains(r#"the groups ["accounts"] from another store"#), "{said}");
        assert_eq!(origin_of(url).await, before);
    }

    // Each of these gives the group a new origin.
    replace(&own, &first).await.unwrap();
    let second = backup_of(&own).await;
    succeed(&own, &["move", "--shards=accounts=2"]).await;
    replace(&own, &second).await.unwrap();
    succeed(&own, &["prune", "--yes"]).await;
    for backup in [&second, &first] {
        replace(&own, backup).await.unwrap();
    }

    succeed(&copy, &["remove", "accounts", "--yes"]).await;
    replace(&copy, &first).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_restore_replaces_nothing_if_its_file_is_cut_or_a_node_serves_meanwhile() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    for kind in KINDS {
        let url = stores.filled(kind).await;
        let backup = stores.back_up(&url).await;
        let whole = std::fs::read(&backup).unwrap();
        let replace = ["restore", "--replace", &backup];
        let restore = Paused::after(1, &url, &replace).await.unwrap();
        let replica = Replica::start(&url, SHARDS).await.unwrap();
        replica.node.ask("k", &[append(" later")]).await;
        assert!(restore.resume().await.unwrap_err().contains("has been used meanwhile"));
        fail(&url, &replace, "is being served").await;
        replica.stop().await;
        for args in [&["restore", "--replace", "-"][..], &["verify", "-"]] {
            assert!(run(&url, args, &whole[..whole.len() - 1]).await.unwrap_err().contains("cut short"));
        }
        Replica::start(&url, SHARDS).await.unwrap().audit(" later").await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_waits_for_a_restore_that_is_killed_at_each_step() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let restore = ["restore", &stores.backup];
    for kind in KINDS {
        let url = stores.unused(kind);
        Paused::after(1, &url, &restore).await.unwrap().kill().await;
        let replica = Replica::start(&url, SHARDS).await.unwrap();
        let mut commits = 1;
        while !is_open(&url).await {
            assert!(replica.waits_because("it is being restored").await);
            commits += 1;
            Paused::after(commits, &url, &restore).await.unwrap().kill().await;
        }
        replica.audit("").await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_waits_during_an_import_and_after_a_failed_one() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let source = stores.filled(Kind::Sqlite).await;
    let file = stores.backup.clone() + ".export";
    succeed(&source, &["export", "--keep-open", "texts", &file]).await;
    assert!(is_open(&source).await, "an export retires nothing");
    fail(&source, &["restore", &file], "`import`").await;
    fail(&source, &["import", &stores.backup], "`restore`").await;
    let export = std::fs::read(&file).unwrap();
    for kind in KINDS {
        let url = stores.unused(kind);
        Paused::after(2, &url, &["import", &file]).await.unwrap().kill().await;
        assert!(succeed(&url, &["groups"]).await.contains("texts: an unfinished copy, 1 states"));
        succeed(&url, &["remove", "texts", "--yes"]).await;
        assert_eq!(succeed(&url, &["groups"]).await, "");

        assert!(run(&url, &["import", "-"], &export[..export.len() - 1]).await.unwrap_err().contains("nodes wait"));
        let replica = Replica::start(&url, SHARDS).await.unwrap();
        let import = Paused::after(2, &url, &["import", &file]).await.unwrap();
        assert!(replica.waits_because("it is being restored or imported").await);
        import.resume().await.unwrap();
        assert_eq!(replica.node.text("k").await, "first");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_erasure_that_postgres_has_not_finished_is_finished_in_a_backup_and_by_a_move() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let url = stores.server.url();
    let store = store::connect(&url).await.unwrap();
    let group = store.open("g", 1, 1).await.unwrap();
    let id = |number: u32| Bytes::from(format!("{number:21}"));
    let mut replies = Commit::default();
    replies.head.sequence = 1;
    for number in 0..ROWS {
        replies.receipts.insert(id(number), Receipt { expires: 1_000, body: "secret".into() });
        replies.receipt_keys.insert(id(number), if number == 0 { "kept" } else { "erased" }.into());
    }
    let mut erasure = Commit::default();
    erasure.expected = 1;
    erasure.head.sequence = 2;
    erasure.erased.insert("erased".into());
    for commit in [replies, erasure] {
        store.commit(group, &[Arc::new(commit)]).await.unwrap();
    }
    assert_eq!(stores.server.sql("SELECT count(*) > 1 FROM durable_receipts WHERE body <> ''").await.unwrap(), "t");

    let [restored, moved] = [(); 2].map(|()| stores.unused(Kind::Sqlite));
    run(&restored, &["restore", "-"], &run(&url, &["backup", "-"], &[]).await.unwrap()).await.unwrap();
    succeed(&url, &["move", "--to", &moved]).await;
    for copy in [restored, moved] {
        let store = store::connect(&copy).await.unwrap();
        let lookups = Vec::from_iter((0..ROWS).map(|number| Lookup::Receipt(id(number))));
        let bodies = bodies(&*store, store.find("g").await.unwrap().unwrap().0, &lookups).await.unwrap();
        assert_eq!(bodies[0], Some("secret".into()));
        assert!(bodies[1..].iter().all(|body| *body == Some(Bytes::new())));
        assert!(succeed(&copy, &["groups"]).await.contains(&format!(" {} rows", ROWS + 1)), "one pointer is left");
    }
}
