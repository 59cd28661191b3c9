//! The programs of 0.9.0 work on stores with the hidden rows that this version's `cluster-durable` leaves.

use std::path::Path;

use cluster_durable::store;

use super::wallet_of;
use super::wallets::{Wallets, deposit};
use crate::stored::accounts::assert_whole;
use crate::stored::files::{Stores, Tool, path_of};

/// The endings of a store on SQLite, and of one on PostgreSQL.
const KINDS: [&str; 2] = ["db", "sql"];

/// That of 0.9.0, and this version's.
fn tools() -> [Tool; 2] {
    [&wallet_of("0.9.0"), Path::new(env!("CARGO_BIN_EXE_wallet"))].map(|it| Tool(it.with_file_name("cluster-durable")))
}

/// Returns the URL of a new store with the wallet's accounts and payouts.
async fn restored(stores: &Stores, tool: &Tool, file: &str) -> String {
    let url = stores.empty(file).await;
    tool.succeed(&url, &["restore", &path_of("0.7.0", "wallet.backup")]).await;
    url
}

/// The name at the start of each line of `groups`.
async fn listed(tool: &Tool, url: &str) -> Vec<String> {
    let lines = tool.succeed(url, &["groups"]).await;
    lines.lines().map(|line| line.split(':').next().unwrap().to_owned()).collect()
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn wallets_of_0_9_0_and_of_this_version_take_turns_on_a_store_that_init_has_made() {
    let (stores, [old_tool, new_tool]) = (Stores::of("0.9.0"), tools());
    let (old, new) = (&*wallet_of("0.9.0"), Path::new(env!("CARGO_BIN_EXE_wallet")));
    for kind in KINDS {
        for (first, programs) in [("old", [old, new, old]), ("new", [new, old, new])] {
            let url = stores.empty(&format!("{first}.{kind}")).await;
            new_tool.succeed(&url, &["init"]).await;
            assert!(listed(&old_tool, &url).await.is_empty());
            let mut wallets = Wallets::new();
            for (turn, program) in (1..).zip(programs) {
                let name = format!("turn{turn}");
                let answer = deposit(&wallets.serve(program, &name, &url).await, 100).await;
                assert!(answer.ends_with(&format!(r#""balance":{turn}00}}"#)), "{first}.{kind}: {answer}");
                wallets.stop(&name).await;
                // Either release has used the mark up.
                assert!(!store::connect(&url).await.unwrap().expects_group("other").await.unwrap(), "{first}.{kind}");
            }
            assert_eq!(listed(&old_tool, &url).await, ["accounts"]);
        }
    }
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn the_program_of_0_9_0_works_beside_a_removed_or_an_exported_group() {
    let (stores, [old, new]) = (Stores::of("0.9.0"), tools());
    for kind in KINDS {
        let dir = tempfile::tempdir().unwrap();
        let [export, beside_rows, backup] =
            ["export", "beside-rows", "backup"].map(|name| format!("{}/{name}", dir.path().display()));
        let url = restored(&stores, &new, &format!("store.{kind}")).await;
        new.succeed(&url, &["export", "payouts", &export, "--close"]).await;
        assert!(old.succeed(&url, &["groups"]).await.contains("payouts: closed, because it has moved"));
        old.succeed(&url, &["backup", &beside_rows]).await;

        new.succeed(&url, &["remove", "payouts", "--yes"]).await;
        assert_eq!(listed(&old, &url).await, ["accounts"]);
        old.succeed(&url, &["backup", &backup]).await;
        old.succeed(&url, &["restore", &backup, "--replace"]).await;
        // The group is still known as removed.
        new.succeed(&url, &["init", "--another-service"]).await;
        assert!(!store::connect(&url).await.unwrap().expects_group("payouts").await.unwrap());
        old.succeed(&url, &["import", &export]).await;
        assert_whole(&url).await;
    }
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn the_program_of_0_9_0_undoes_and_prunes_a_move_that_has_recorded_its_target() {
    let (stores, [old, new]) = (Stores::of("0.9.0"), tools());
    for (from, to) in [("db", "sql"), ("sql", "db")] {
        let source = restored(&stores, &new, &format!("source.{from}")).await;
        let [undone, target] =
            [stores.empty(&format!("undone.{to}")).await, stores.empty(&format!("target.{to}")).await];
        let kept = async |tool: &Tool| tool.succeed(&source, &["groups"]).await.matches("old rows").count();
        new.succeed(&source, &["move", "--to", &undone]).await;
        assert_eq!(kept(&old).await, 2);
        old.succeed(&source, &["undo-move", "--to", &undone]).await;
        assert_eq!(listed(&new, &source).await, ["accounts", "payouts"]);

        // 0.9.0 has left the first move's record, which must not pass for this one's.
        new.succeed(&source, &["move", "--to", &target]).await;
        new.fail(&source, &["prune", "--to", &undone, "--yes"], &format!("target.{to}")).await;
        old.succeed(&source, &["prune", "--to", &target, "--yes"]).await;
        assert_eq!([kept(&old).await, kept(&new).await], [0, 0]);
        assert_whole(&target).await;
    }
}
