//! A failing message holds back its sender's later messages to that key, and nothing else.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_durable::Settings;
use cluster_durable::store::{
    self, Commit, Group, Head, Message, Page, Position, Proven, Scans, Selected, Selection, Store, Tables, async_trait,
};
use cluster_testkit::SimStore;
use cluster_testkit::storage::{StaleServer, StoreCosts};
use futures_util::future::join_all;
use outside_tools::postgres::Postgres;
use outside_tools::{sized, skip_without};
use serde_json::Value;
use tokio::time::Instant;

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
    (selection.limit, selection.only_failing) = (1_000, only_failing);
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

#[test]
fn the_queues_of_many_messages_that_were_deleted_by_hand_are_released_in_time() {
    const SENDERS: u32 = 60;
    let mut fleet = Fleet::new();
    for sender in 0..SENDERS {
        fleet.ask(&sender.to_string(), &[needing("+", "1"), plain("2")]).unwrap();
    }
    // All are then in their pause of 6.4 to 8 s, after five that add up to 7.75 s at most.
    fleet.world.run_for(8 * S + S / 2);
    let (group, failing) = rows(&mut fleet, true);
    assert_eq!(failing.len(), SENDERS as usize);
    let mut commit = Commit::default();
    commit.shard = failing[0].position.shard;
    commit.consumed = failing.into_iter().map(|message| message.position).collect();
    by_hand(&mut fleet, group, commit);
    // The next attempts are due within 8 s, and `docs/dev/durable.md` promises the rest.
    fleet.drain_to(0, 8 * S + 15 * S + SENDERS * 2 * LATENCY);
    assert_eq!(fleet.text("k"), "2".repeat(SENDERS as usize));
}

/// Stops the only owner, and takes the rows that `is_taken` out of the store.
fn stop_and_take(fleet: &mut Fleet, is_taken: impl Fn(&Message) -> bool) -> (Group, Vec<Message>) {
    fleet.world.leave(1);
    fleet.world.run_for(S);
    let (group, mut taken) = rows(fleet, false);
    taken.retain(is_taken);
    let mut commit = Commit::default();
    commit.shard = taken[0].position.shard;
    commit.consumed = taken.iter().map(|message| message.position.clone()).collect();
    by_hand(fleet, group, commit);
    (group, taken)
}

fn insert(fleet: &mut Fleet, group: Group, rows: Vec<Message>) {
    let mut commit = Commit::default();
    (commit.shard, commit.sent) = (rows[0].position.shard, rows);
    by_hand(fleet, group, commit);
}

/// The rows are those that an owner of 0.9.0 leaves, which has run the held second message.
fn two_failing_messages_and_a_held_one() -> Fleet {
    let mut fleet = Fleet::new();
    fleet.ask("shop", &[needing("+", "1"), needing("-", "2"), plain("3")]).unwrap();
    fleet.world.run_for(S);
    let (group, mut rows) = stop_and_take(&mut fleet, |_| true);
    let [second, _third, first] = &mut rows[..] else { panic!("the held ones come first") };
    (second.failures, second.position.due) = (1, first.position.due);
    insert(&mut fleet, group, rows);
    fleet.start(2);
    fleet.ask("shop", &[plain("4")]).unwrap();
    fleet.world.run_for(S);
    fleet
}

#[test]
fn held_messages_wait_for_the_last_of_two_failing_ones() {
    for [(one, early), (other, late)] in [[("+", "1"), ("-", "2")], [("-", "2"), ("+", "1")]] {
        let mut fleet = two_failing_messages_and_a_held_one();
        fleet.ask("k", &[append(one)]).unwrap();
        fleet.drain_to(3, 60 * S);
        fleet.world.run_for(30 * S);
        fleet.ask("k", &[append(other)]).unwrap();
        fleet.drain_to(0, 70 * S);
        assert_eq!(fleet.text("k"), format!("{one}{early}{other}{late}34"));
    }
}

#[test]
fn each_of_two_failing_messages_must_be_dropped_or_deleted() {
    for is_dropped in [true, false] {
        let mut fleet = two_failing_messages_and_a_held_one();
        for expected in ["", "34"] {
            let (group, failing) = rows(&mut fleet, true);
            let position = failing[0].position.clone();
            if is_dropped {
                fleet.call(2, "drop", &[("key", "k"), ("id", &hex::encode(&position.id))]).unwrap();
            } else {
                let mut commit = Commit::default();
                (commit.shard, commit.consumed) = (position.shard, vec![position]);
                by_hand(&mut fleet, group, commit);
            }
            fleet.world.run_for(80 * S);
            assert_eq!(fleet.text("k"), expected, "dropped: {is_dropped}");
        }
    }
}

/// A store that takes its time for each row of a backlog that a listing passes, and gives up as PostgreSQL does.
struct Scanning {
    store: SimStore<Tables>,
    backlog: Vec<Position>,
    per_row: Duration,
    timeouts: Arc<AtomicUsize>,
}

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(4);

#[async_trait]
impl Intercept for Scanning {
    fn inner(&self) -> &dyn Store {
        &self.store
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        let in_range = self.backlog.iter().filter(|at| {
            selection.shards.contains(&at.shard)
                && selection.after.as_ref().is_none_or(|(due, id)| (at.due, &at.id) > (*due, id))
                && selection.due_by.is_none_or(|due| at.due <= due)
        });
        let passed = in_range.take(if selection.only_failing { usize::MAX } else { selection.limit as usize });
        let time = self.per_row * passed.count() as u32;
        tokio::time::sleep(time.min(STATEMENT_TIMEOUT)).await;
        if time > STATEMENT_TIMEOUT {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.store.messages(group, selection).await
    }
}

/// How long after a new owner's start the first of an hour's messages is applied, and how many listings time out. One pass
/// over them all takes `scan`.
fn wait_for_the_first_of_a_backlog(scan: Duration) -> (Duration, usize) {
    const ROWS: u32 = 10_000;
    let mut fleet = Fleet::new();
    fleet.ask("bulk", &[needing("+", "!"), plain("x")]).unwrap();
    fleet.world.run_for(S);
    let bulk = rows(&mut fleet, false).1;
    fleet.ask("shop", &[needing("+", "!"), plain("!")]).unwrap();
    fleet.world.run_for(S);
    let (group, bulk) = stop_and_take(&mut fleet, |row| bulk.iter().any(|it| it.position.id == row.position.id));
    let copy = |number: u64| {
        let mut copy = bulk[0].clone();
        let mut id = copy.position.id.to_vec();
        // The number of its turn.
        id[13..21].copy_from_slice(&(u64::MAX - number).to_be_bytes());
        copy.position.id = id.into();
        copy.position.due = bulk[1].position.due - 10_000 - number * 3_600_000 / u64::from(ROWS);
        // The oldest lies far before all others.
        copy.position.due -= if number == u64::from(ROWS) { 30 * 86_400_000 } else { 0 };
        copy
    };
    let copies = Vec::from_iter((1..=ROWS.into()).map(copy));
    let backlog = copies.iter().map(|copy| copy.position.clone()).collect();
    insert(&mut fleet, group, copies);

    let (timeouts, pending) = (Arc::new(AtomicUsize::new(0)), fleet.pending());
    let store = Scanning { store: fleet.store.pool(4), backlog, per_row: scan / ROWS, timeouts: Arc::clone(&timeouts) };
    fleet.start_on(2, Texts::<1>, SHARDS, Arc::new(Wrapper(store))).unwrap();
    let waited = fleet.drain_to(pending - 1, 300 * S);
    fleet.world.run_for(S);
    assert!(!fleet.text("k").contains('!'), "the failing message behind the backlog is known");
    (waited, timeouts.load(Ordering::Relaxed))
}

#[test]
fn a_backlog_that_is_too_large_for_one_call_costs_a_new_owner_one_pass_and_one_timeout() {
    let scan = 10 * S;
    let [(at_once, _), (waited, timeouts)] = [Duration::ZERO, scan].map(wait_for_the_first_of_a_backlog);
    assert_eq!(timeouts, 1);
    assert!(waited < at_once + STATEMENT_TIMEOUT + scan + S, "{waited:?} instead of {at_once:?}");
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

/// Node 2 takes over a failing message of `shop` for `k`, and this many later ones that are not held yet. Each appends an `x`.
fn with_backlog_to_hold(backlog: u64) -> Fleet {
    let mut fleet = Fleet::new();
    fleet.ask("shop", &[needing("+", "1"), plain("x")]).unwrap();
    fleet.world.run_for(S);
    let (group, rows) = stop_and_take(&mut fleet, |_| true);
    let [held, failing] = &rows[..] else { panic!("the held one comes first") };
    let copy = |number: u64| {
        let mut copy = held.clone();
        let mut id = copy.position.id.to_vec();
        // The number of its turn.
        id[13..21].copy_from_slice(&(u64::MAX - backlog + number).to_be_bytes());
        copy.position.id = id.into();
        // They were sent at 10,000 a second, until ten seconds ago.
        copy.position.due = failing.position.due - 10_000 - (backlog - number) / 10;
        copy
    };
    insert(&mut fleet, group, (0..backlog).map(copy).chain([failing.clone()]).collect());
    let mut costs = StoreCosts::default();
    (costs.row_written, costs.row_read) = (MS / 25, MS / 200);
    fleet.store.set_costs(costs);
    fleet.start(2);
    fleet.text("k");
    fleet
}

fn count_held(fleet: &mut Fleet) -> usize {
    let mut held = Selection::default();
    (held.limit, held.due_by) = (1_000_000, Some(1 << 40));
    fleet.world.block_on(async {
        let (group, _) = fleet.store.find("texts").await.unwrap().unwrap();
        fleet.store.messages(group, &held).await.unwrap().messages.len()
    })
}

/// How many orders some callers finish in 10 s. An order is a request that sends `width` messages, and ends with the last.
fn orders_beside(backlog: u64, callers: u32, width: usize) -> u64 {
    let mut fleet = with_backlog_to_hold(backlog);
    let texts = fleet.caller.clone();
    let order = async |caller: u32| {
        let (end, receiver) = (Instant::now() + 10 * S, format!("to {caller}"));
        let mut steps = Vec::from_iter((1..width).map(|n| tell(format!("to {caller} {n}"), &[])));
        steps.push(tell(&receiver, &[append("x")]));
        let (mut orders, mut revision) = (0, 0);
        while Instant::now() < end {
            texts.ask(&format!("from {caller}"), steps.clone(), 20 * S).await.unwrap();
            revision = texts.read(&receiver, Some(revision), 20 * S).await.unwrap().revision;
            orders += 1;
        }
        orders
    };
    let orders = fleet.world.block_on(async { join_all((0..callers).map(order)).await }).into_iter().sum();
    // The first 2,048 move at once, and later pages must have followed.
    assert!(count_held(&mut fleet) as u64 >= backlog.min(3_500), "the backlog stands still");
    orders
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_million_messages_that_have_yet_to_be_held_cost_the_others_at_most_a_tenth() {
    let loads = [(1, 1), (8, 1), (4, 100)];
    let orders =
        loads.map(|(callers, width)| [0, sized(100_000, 1_000_000)].map(|it| orders_beside(it, callers, width)));
    assert!(orders.iter().all(|[alone, beside]| alone - alone / 10 <= *beside), "alone and beside them: {orders:?}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_retry_does_not_wait_until_its_backlog_is_held() {
    let mut fleet = with_backlog_to_hold(15_000);
    fleet.world.run_for(2 * S);
    fleet.ask("k", &[append("+")]).unwrap();
    // The message has failed five times at most, so its pause is 8 s at most.
    fleet.drain_to(15_000, 8 * S + 2 * S);
    fleet.ask("shop", &[plain("$")]).unwrap();
    fleet.drain_to(0, 15 * S);
    assert!(fleet.text("k") == format!("+1{}$", "x".repeat(15_000)));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_backlog_is_held_at_full_speed_for_another_sender_a_timer_or_a_sender_that_keeps_up() {
    let timer = Step::Send("k".into(), vec![append("o")], MS);
    for (sender, steps, text) in
        [("other", vec![plain("o")], "o"), ("shop", vec![timer], "o"), ("shop", vec![plain("x"); 1_000], "")]
    {
        let mut fleet = with_backlog_to_hold(30_000);
        fleet.world.run_for(2 * S);
        fleet.ask(sender, &steps).unwrap();
        // A page of 512 takes 70 ms, and a rest 1 s.
        fleet.world.run_for(7 * S);
        let left = fleet.pending() - count_held(&mut fleet);
        assert_eq!((left, &*fleet.text("k")), (1, text), "{} of {sender}", steps.len());
    }
}
