//! After a rollback, an owner of 0.9.0 applies the messages that this version has held, each once.

use std::path::Path;
use std::sync::Arc;

use cluster_durable::store::{self, Bytes, Commit, Group, Selection, Store};
use cluster_manager::internal::shards::shard_of;
use outside_tools::processes::PATIENCE;
use outside_tools::wait;
use wallet::{GROUP, SHARDS};

use super::wallet_of;
use super::wallets::{POLL_INTERVAL, Wallets, ask_ann, deposit, show};
use crate::stored::files::Stores;

/// A held message is due before this time.
const HELD_END: u64 = 1 << 40;

/// Replaces the state of `bob`, while no wallet runs.
async fn set_bob(store: &dyn Store, group: Group, state: Option<Bytes>) {
    let mut commit = Commit::default();
    commit.shard = shard_of(b"bob", SHARDS);
    commit.head = store.read(group, &[commit.shard], &[], 0).await.unwrap().heads[0];
    commit.expected = commit.head.sequence;
    commit.head.sequence += 1;
    commit.states.insert("bob".into(), state);
    let meant = commit.head;
    assert_eq!(store.commit(group, &[Arc::new(commit)]).await.unwrap(), [meant]);
}

/// Waits until the store has these numbers of messages: in all, failing, and held.
async fn until_messages(store: &dyn Store, group: Group, meant: [usize; 3]) {
    let mut all = Selection::default();
    all.limit = 100;
    let are_as_meant = async || {
        let rows = store.messages(group, &all).await.unwrap().messages;
        let failing = rows.iter().filter(|row| row.failures > 0).count();
        let found = [rows.len(), failing, rows.iter().filter(|row| row.position.due < HELD_END).count()];
        wait::ensure(found == meant, format!("the store has {found:?} messages, not {meant:?}"))
    };
    wait::until(PATIENCE, POLL_INTERVAL, are_as_meant).await;
}

/// With `fails_again`, 0.9.0 first runs while the cause lasts.
async fn roll_back_with_held_messages(url: &str, fails_again: bool) {
    let (old, new) = (&wallet_of("0.9.0"), Path::new(env!("CARGO_BIN_EXE_wallet")));
    let store = &*store::connect(url).await.unwrap();
    let group = store.open(GROUP, SHARDS, 1 << 40).await.unwrap();
    // No release can decode this, so each message for him fails.
    set_bob(store, group, Some(vec![0].into())).await;

    let mut wallets = Wallets::new();
    let address = wallets.serve(new, "holding", url).await;
    assert!(deposit(&address, 500).await.ends_with(r#""balance":500}"#));
    // Each digit of his balance counts the runs of one message.
    for amount in [1, 10, 100] {
        let answer = ask_ann(&address, &format!(r#"{{"transfer":{{"to":"bob","amount":{amount}}}}}"#)).await;
        assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
    }
    until_messages(store, group, [3, 1, 2]).await;
    wallets.stop("holding").await;
    if fails_again {
        wallets.serve(old, "failing", url).await;
        until_messages(store, group, [3, 3, 0]).await;
        wallets.stop("failing").await;
    }

    set_bob(store, group, None).await;
    for (program, name) in [(&**old, "back"), (new, "forward")] {
        let address = wallets.serve(program, name, url).await;
        until_messages(store, group, [0, 0, 0]).await;
        for (account, balance) in [("ann", 389), ("bob", 111)] {
            let answer = show(&address, account).await;
            assert!(answer.contains(&format!(r#""balance":{balance},"#)), "{name}: {answer}");
        }
        wallets.stop(name).await;
    }
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn a_replica_of_0_9_0_applies_held_messages_once() {
    let stores = Stores::of("0.9.0");
    for (file, fails_again) in [("a.db", false), ("a.sql", false), ("b.db", true), ("b.sql", true)] {
        roll_back_with_held_messages(&stores.empty(file).await, fails_again).await;
    }
}
