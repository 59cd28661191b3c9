//! A failing message holds back its sender's later messages to that key, and nothing else.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_durable::Settings;
use cluster_durable::store::{
    self, Commit, Group, Head, Message, Page, Position, Proven, Scans, Selected, Selection, Store, Tables, async_trait,
};
use cluster_testkit::{SimStore, StaleServer};
use outside_tools::postgres::Postgres;
use outside_tools::{sized, skip_without};
use serde_json::Value;

use crate::fleet::{Fleet, LATENCY, MS, S, SHARDS, Step, Texts, append, tell};
use crate::node::Node;
use crate::postgres::until;
use crate::tool::sqlite;
use crate::wrapper::{Abilities, Intercept, Wrapper};

/// A message for `k` that fails until that key has `part`.
fn needing(part: &str, text: &str) -> Step {
    tell("k", &[Step::Require(part.into()), append(text)])
}

fn plain(text: &str) -> Step {
    tell("k", &[append(text)])
}

fn listed(fleet: &mut Fleet, only: &[(&str, &str)]) -> Vec<Value> {
    serde_json::from_value(fleet.call(1, "messages", only).unwrap()["messages"].take()).unwrap()
}

fn failing_id(fleet: &mut Fleet) -> String {
    listed(fleet, &[("only", "failing")])[0]["id"].as_str().unwrap().to_owned()
}

fn rows(fleet: &mut Fleet, only_failing: bool) -> (Group, Vec<Message>) {
    let mut selection = Selection::default();
    (selection.limit, selection.only_failing) = (10, only_failing);
    fleet.world.block_on(async {
        let (group, _) = fleet.store.find("texts").await.unwrap().unwrap();
        (group, fleet.store.messages(group, &selection).await.unwrap().messages)
    })
}

/// Changes the messages of a shard behind its owner's back, as a statement of SQL does.
fn by_hand(fleet: &mut Fleet, group: Group, mut commit: Commit) {
    let before = fleet.pending();
    while fleet.pending() == before {
        commit.head = fleet.world.block_on(Store::read(&fleet.store, group, &[commit.shard], &[], 0)).unwrap().heads[0];
        commit.expected = commit.head.sequence;
        fleet.world.block_on(fleet.store.commit(group, &[Arc::new(commit.clone())])).unwrap();
    }
}

#[test]
fn two_prices_are_applied_in_their_order_although_the_first_fails() {
    for abilities in Abilities::BOTH {
        let mut fleet = Fleet::on(LATENCY, abilities);
        fleet.ask("shop", &[needing("+", "1"), plain("2")]).unwrap();
        fleet.world.run_for(100 * MS);
        fleet.ask("k", &[append("+")]).unwrap();
        fleet.ask("shop", &[plain("3")]).unwrap();
        fleet.drain_to(0, 2 * S);
        fleet.ask("shop", &[plain("4")]).unwrap();
        fleet.drain_to(0, S);
        assert_eq!(fleet.text("k"), "+1234", "{abilities:?}");
    }
}

#[test]
fn other_senders_other_receivers_and_timers_are_not_held() {
    let mut fleet = Fleet::new();
    let timer = |steps: &[Step], delay| Step::Send("k".into(), steps.to_vec(), delay);
    fleet.ask("shop", &[needing("+", "1"), plain("2"), tell("other", &[append("o")])]).unwrap();
    fleet.ask("shop", &[timer(&[append("t")], S)]).unwrap();
    fleet.ask("second", &[needing("never", "!"), plain("!")]).unwrap();
    fleet.ask("third", &[timer(&[Step::Require("never".into())], MS)]).unwrap();
    fleet.world.run_for(2 * S);
    fleet.ask("third", &[plain("a")]).unwrap();
    fleet.world.run_for(100 * MS);
    assert_eq!([fleet.text("k"), fleet.text("other")], ["ta", "o"]);
    fleet.ask("k", &[append("+")]).unwrap();
    fleet.drain_to(3, 5 * S);
    assert_eq!(fleet.text("k"), "ta+12");
}

#[test]
fn a_released_message_that_fails_holds_back_the_rest() {
    for abilities in Abilities::BOTH {
        let mut fleet = Fleet::on(LATENCY, abilities);
        let letters = String::from_iter(('\u{100}'..).take(300));
        let rest = letters.chars().map(|letter| plain(&letter.to_string()));
        fleet.send_all([needing("+", "1"), plain("2"), needing("-", "3")].into_iter().chain(rest), 100);
        fleet.ask("k", &[append("+")]).unwrap();
        fleet.world.run_for(3 * S);
        fleet.ask("sender", &[plain("$")]).unwrap();
        fleet.ask("k", &[append("-")]).unwrap();
        fleet.drain_to(0, 10 * S);
        assert_eq!(fleet.text("k"), format!("+12-3{letters}$"), "{abilities:?}");
    }
}

#[test]
fn the_order_outlasts_a_crash_or_a_move_at_any_moment_and_a_stale_server() {
    for (is_crash, after_ms) in [(true, 15), (true, 30), (true, 45), (true, 9_000), (false, 30), (false, 9_000)] {
        let mut fleet = Fleet::new();
        fleet.store.set_stale((after_ms == 9_000).then_some(StaleServer::Replica { one_in: 2 }));
        fleet.ask("shop", &[needing("+", "1"), plain("2")]).unwrap();
        fleet.world.run_for(after_ms * MS);
        if is_crash {
            fleet.world.crash(1)
        } else {
            fleet.world.leave(1)
        }
        fleet.start(2);
        fleet.ask("shop", &[plain("3")]).unwrap();
        fleet.world.run_for(2 * S);
        fleet.ask("k", &[append("+")]).unwrap();
        fleet.drain_to(0, 70 * S);
        assert_eq!(fleet.text("k"), "+123", "crash: {is_crash}, after {after_ms} ms");
    }
}

#[test]
fn a_new_owner_goes_on_with_a_release_that_a_crash_has_cut_short() {
    let mut fleet = Fleet::new();
    let slow = ["2", "3", "4", "5"].map(|text| tell("k", &[Step::Wait(S), append(text)]));
    fleet.send_all([needing("+", "1")].into_iter().chain(slow), 9);
    fleet.world.run_for(100 * MS);
    fleet.ask("k", &[append("+")]).unwrap();
    fleet.drain_to(3, 5 * S);
    fleet.ask("sender", &[plain("6")]).unwrap();
    fleet.world.crash(1);
    fleet.start(2);
    fleet.drain_to(0, 30 * S);
    assert_eq!(fleet.text("k"), "+123456");
}

#[test]
fn an_operator_sees_what_waits_and_releases_it_with_a_retry_or_a_drop() {
    for (route, expected) in [("retry", "+123"), ("drop", "+23")] {
        let mut fleet = Fleet::new();
        fleet.ask("shop", &[needing("+", "1"), plain("2"), plain("3")]).unwrap();
        fleet.world.run_for(20 * S);
        let problem = fleet.problem(1, "durable_message_fails").unwrap();
        assert!(problem.contains("later messages of its sender wait"), "{problem}");
        assert_eq!(fleet.problem(1, "durable_messages_late"), None);
        assert!((19.0..23.0).contains(&fleet.metric(1, "message_lag_seconds")));
        let all = listed(&mut fleet, &[("key", "k")]);
        assert_eq!(Vec::from_iter(all.iter().map(|message| message["is_held"] == true)), [true, true, false]);
        assert!(all.iter().all(|message| (20_000..22_000).contains(&message["age_ms"].as_u64().unwrap())), "{all:?}");
        assert_eq!(fleet.status(1)["backlog"], 2);

        fleet.ask("k", &[append("+")]).unwrap();
        let id = failing_id(&mut fleet);
        fleet.call(1, route, &[("key", "k"), ("id", &id)]).unwrap();
        fleet.drain_to(0, S);
        assert_eq!(fleet.text("k"), expected);
    }
}

#[test]
fn nothing_waits_for_a_message_that_was_erased_or_deleted_by_hand() {
    for is_erased in [true, false] {
        let mut fleet = Fleet::new();
        fleet.ask("shop", &[needing("+", "1"), plain("2")]).unwrap();
        fleet.world.run_for(10 * S);
        if is_erased {
            fleet.ask("k", &[Step::Erase]).unwrap();
        } else {
            let (group, failing) = rows(&mut fleet, true);
            let mut commit = Commit::default();
            (commit.shard, commit.consumed) = (failing[0].position.shard, vec![failing[0].position.clone()]);
            by_hand(&mut fleet, group, commit);
        }
        fleet.ask("shop", &[plain("3")]).unwrap();
        fleet.drain_to(0, if is_erased { S } else { 30 * S });
        assert_eq!(fleet.text("k"), if is_erased { "3" } else { "23" });
    }
}

/// The file has the rows that `needing("+", "1")`, `plain("2")` and `plain("3")` of the key `shop` have left.
async fn take_over_stored_messages(url: &str) {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/stored/0.10.0/held.txt")).unwrap();
    let row = |line: &str| {
        let [shard, due, id, key, failures, body] = Vec::from_iter(line.split(' ')).try_into().unwrap();
        let bytes = |text: &str| hex::decode(text).unwrap().into();
        let position = Position { shard: shard.parse().unwrap(), due: due.parse().unwrap(), id: bytes(id) };
        Message { position, key: key.into(), failures: failures.parse().unwrap(), body: bytes(body) }
    };
    let mut commit = Commit::default();
    commit.sent = text.lines().skip(1).map(row).collect();
    (commit.shard, commit.head.sequence) = (commit.sent[0].position.shard, 1);
    let store = store::connect(url).await.unwrap();
    let group = store.open("texts", SHARDS, 0).await.unwrap();
    store.commit(group, &[commit.into()]).await.unwrap();

    let node = Node::start(Arc::clone(&store), Settings::default()).await;
    node.ask("shop", &[plain("4")]).await;
    node.ask("other", &[plain("o")]).await;
    until(async || node.text("k").await.contains('o')).await;
    assert_eq!(node.problem("durable_store_fails").await, None);
    node.ask("k", &[append("+")]).await;
    until(async || node.text("k").await.len() == 6).await;
    assert_eq!(node.text("k").await, "o+1234");
}

#[tokio::test]
async fn stored_held_messages_keep_their_order_on_sqlite() {
    take_over_stored_messages(&sqlite(&tempfile::tempdir().unwrap(), "a")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn stored_held_messages_keep_their_order_on_postgres() {
    skip_without!(POSTGRES);
    take_over_stored_messages(&Postgres::new().await.unwrap().url()).await;
}

/// Counts the calls that read messages or commit, and the messages that they read or write.
struct Counting(SimStore<Tables>, Arc<AtomicUsize>);

#[async_trait]
impl Intercept for Counting {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.1.fetch_add(1 + commits.iter().map(|commit| commit.sent.len()).sum::<usize>(), Ordering::Relaxed);
        self.0.commit(group, commits).await
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let pages = self.0.due(group, scans).await?;
        let rows = |page: &Page| page.messages.len() + page.earlier.values().map(Vec::len).sum::<usize>();
        self.1.fetch_add(1 + pages.rows.iter().map(rows).sum::<usize>(), Ordering::Relaxed);
        Ok(pages)
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        let selected = self.0.messages(group, selection).await?;
        self.1.fetch_add(1 + selected.messages.len(), Ordering::Relaxed);
        Ok(selected)
    }
}

/// The work in the store for a takeover, and for 70 s of messages to 100 keys and to the one with the held messages.
fn work_beside(held: usize) -> usize {
    let mut fleet = Fleet::new();
    if held > 0 {
        fleet.ask("shop", &[needing("+", "1"), plain("2")]).unwrap();
        fleet.world.run_for(S);
        let (group, rows) = rows(&mut fleet, false);
        let copy = |number: usize| {
            let mut copy = rows[0].clone();
            let mut id = copy.position.id.to_vec();
            // The number of its turn.
            id[13..21].copy_from_slice(&(u64::MAX - number as u64).to_be_bytes());
            copy.position.id = id.into();
            copy
        };
        let mut commit = Commit::default();
        (commit.shard, commit.sent) = (rows[0].position.shard, (1..held).map(copy).collect());
        by_hand(&mut fleet, group, commit);
    }
    let work = Arc::new(AtomicUsize::new(0));
    fleet.world.leave(1);
    let store = Wrapper(Counting(fleet.store.pool(4), Arc::clone(&work)));
    fleet.start_on(2, Texts::<1>, SHARDS, Arc::new(store)).unwrap();
    for _ in 0..70 {
        fleet.send_all((0..100).map(|key| tell(key, &[])).chain([plain("x")]), 101);
        fleet.world.run_for(S);
    }
    assert_eq!((fleet.text("k").len(), fleet.pending()), (70, held + usize::from(held > 0)));
    assert!(fleet.metric(2, "messages_waiting") <= 1.0, "no held message is in memory");
    work.load(Ordering::Relaxed)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_million_held_messages_cost_the_others_at_most_a_tenth() {
    let [alone, beside] = [0, sized(20_000, 1_000_000)].map(work_beside);
    assert!(beside <= alone + alone / 10, "{alone} calls and rows became {beside}");
}
