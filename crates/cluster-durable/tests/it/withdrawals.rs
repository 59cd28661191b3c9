//! Named timers and erasure.

use std::time::Duration;

use cluster_durable::DurableError;
use cluster_durable::store::{self, Commit, Head, Lookup, Receipt, Tables};
use cluster_manager::types::Seed;
use cluster_sites::internal::Bug;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{Fleet, LATENCY, MS, S, Step, append, tell};
use crate::stores::bodies;

fn timer(name: &str, text: &str, delay: Duration) -> Step {
    Step::Timer(name.into(), vec![append(text)], delay)
}

fn cancel(name: &str) -> Step {
    Step::Cancel(name.into())
}

#[test]
fn a_timer_that_is_renewed_has_one_row_and_runs_once_after_a_move() {
    let mut fleet = Fleet::new();
    let renewals = Vec::from_iter((0..1_000).map(|_| fleet.begin("k", &[timer("idle", "x", 60 * S)])));
    for reply in renewals {
        fleet.world.block_on(reply).unwrap().unwrap();
    }
    assert_eq!(fleet.pending(), 1);
    fleet.world.crash(1);
    fleet.start(2);
    fleet.ask("k", &[timer("idle", "a", 20 * S), timer("idle", "b", 30 * S), timer("'; --\0", "c", 40 * S)]).unwrap();
    fleet.ask("k", &[timer("gone", "d", S), cancel("gone"), cancel("never set")]).unwrap();
    fleet.ask("other", &[timer("idle", "e", S), cancel("'; --\0")]).unwrap();
    fleet.ask("k", &[cancel("idle"), Step::Reject]).unwrap_err();
    fleet.drain_to(0, 70 * S);
    assert_eq!([fleet.text("k"), fleet.text("other")], ["bc", "e"]);
}

#[test]
fn a_name_must_have_1_to_1024_bytes() {
    let mut fleet = Fleet::new();
    for name in [String::new(), "n".repeat(1025)] {
        for step in [timer(&name, "x", S), cancel(&name)] {
            assert!(fleet.ask("k", &[step]).unwrap_err().to_string().contains("a timer's name has"));
        }
    }
    fleet.ask("k", &[timer(&"n".repeat(1024), "x", S)]).unwrap();
}

#[test]
fn a_timer_that_has_failed_is_cancelled_too_and_one_can_set_its_own_successor() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[Step::Timer("t".into(), vec![Step::Require("never".into())], MS)]).unwrap();
    fleet.world.run_for(3 * S);
    assert!(fleet.problem(1, "durable_message_fails").is_some());
    fleet.ask("k", &[cancel("t")]).unwrap();
    assert_eq!(fleet.pending(), 0);
    fleet
        .ask("k", &[Step::Timer("t".into(), vec![append("a"), timer("t", "b", Duration::ZERO)], Duration::ZERO)])
        .unwrap();
    fleet.drain_to(0, S);
    assert_eq!(fleet.text("k"), "ab");
}

/// A failure and a mark each put the timer's row back under its old id, which a later search must still reach.
#[test]
fn a_renewed_timer_is_replaced_and_cancelled_after_a_failure_or_a_mark() {
    let failing = [Step::Timer("t".into(), vec![Step::Require("never".into())], S)];
    let mut fleet = Fleet::new();
    for is_inherited in [false, true] {
        for (withdrawal, left) in [(timer("t", "x", 3600 * S), 1), (cancel("t"), 0)] {
            for _twice in 0..2 {
                fleet.ask("k", &failing).unwrap();
            }
            let owner = if is_inherited { 3 - left } else { 1 };
            if is_inherited {
                // The next owner marks what it inherits.
                fleet.world.crash(owner - 1);
                fleet.start(owner);
                fleet.ask("k", &[]).unwrap();
            }
            fleet.world.run_for(4 * S);
            assert!(fleet.problem(owner, "durable_message_fails").is_some());
            fleet.ask("k", &[withdrawal]).unwrap();
            assert_eq!(fleet.pending(), left, "inherited: {is_inherited}");
        }
    }
}

/// Each key withdraws a timer at a drawn moment around the time at which it is read, marked and run. It appends `|` in the
/// same turn, and leaves a later message. Returns the texts.
fn race(withdrawal: &Step) -> Vec<String> {
    let mut fleet = Fleet::new();
    let keys = Vec::from_iter((0..120).map(|key| key.to_string()));
    for round in 0..3 {
        let keys = &keys[40 * round..][..40];
        let timers = [timer("t", "x", S), Step::Timer("slow".into(), vec![Step::Wait(2 * LATENCY)], S - MS)];
        let set = Vec::from_iter(keys.iter().map(|key| fleet.begin(key, &timers)));
        for reply in set {
            fleet.world.block_on(reply).unwrap().unwrap();
        }
        if round == 2 {
            // The next owner marks what it inherits.
            fleet.world.crash(1);
            fleet.world.run_for(2 * S);
            fleet.start(2);
        }
        let mut draws = Seed::new(round as u64).stream();
        for key in keys {
            let wait = if round == 2 { Duration::ZERO } else { 900 * MS + draws.below(400) as u32 * MS };
            let later = tell(key, &[append("|")]);
            let key = key.clone();
            let steps = vec![Step::Wait(draws.below(40) as u32 * MS), withdrawal.clone(), later];
            fleet.spawn(|caller| async move {
                tokio::time::sleep(wait).await;
                caller.ask(&key, steps, 30 * S).await.unwrap();
            });
        }
        fleet.world.run_for(12 * S);
    }
    assert_eq!(fleet.pending(), 0);
    keys.iter().map(|key| fleet.text(key)).collect()
}

#[test]
fn a_cancelled_timer_never_runs_although_it_has_been_read() {
    let withdrawal = Step::All(vec![cancel("t"), append("c")]);
    let texts = race(&withdrawal);
    assert!(texts.iter().all(|text| text == "xc|" || text == "c|"), "{texts:?}");
    assert!(texts.contains(&"xc|".into()) && texts.contains(&"c|".into()));
    let _planted = Bug::RunsWithdrawnMessages.plant();
    assert!(race(&withdrawal).contains(&"cx|".into()));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_erased_message_never_runs_and_a_later_one_does() {
    let texts = race(&Step::Erase);
    assert!(texts.iter().all(|text| text == "|"), "{texts:?}");
    let _planted = Bug::RunsWithdrawnMessages.plant();
    assert!(race(&Step::Erase).contains(&"x|".into()));
}

#[test]
fn an_erasure_ends_a_backlog_and_spares_other_keys() {
    let mut fleet = Fleet::new();
    let slow = [Step::Wait(10 * MS), append("x")];
    fleet.send_all((0..2_000).map(|_| tell("k", &slow)).chain((0..200).map(|_| tell("other", &slow))), 500);
    fleet.ask("k", &[Step::Erase]).unwrap();
    fleet.ask("sender", &[tell("k", &[append("back")])]).unwrap();
    fleet.drain_to(0, 5 * S);
    assert_eq!((fleet.text("k"), fleet.text("other").len()), ("back".into(), 200));
}

#[test]
fn an_erased_key_leaves_no_data_and_no_repeat_is_applied_again() {
    let mut fleet = Fleet::new();
    let (secret, hour) = ([append("secret")], 3600 * S);
    fleet.ask_with_id("k", Some("1"), &secret).unwrap();
    fleet.ask_with_id("other", Some("1"), &[append("o")]).unwrap();
    fleet.ask("k", &[timer("t", "secret", hour), Step::Send("k".into(), secret.to_vec(), hour)]).unwrap();
    // The last two share a commit.
    let same_commit = fleet.spawn(|caller| async move {
        let ask = async |id: u32, steps| {
            tokio::time::sleep(id * 2 * LATENCY).await;
            caller.ask_with_id("k", Some(&id.to_string()), steps, 30 * S).await
        };
        let (first, erase) = (vec![Step::Wait(10 * LATENCY)], vec![Step::Erase]);
        tokio::join!(biased; ask(2, first), ask(3, vec![timer("u", "secret", hour)]), ask(4, erase))
    });
    assert!(matches!(fleet.world.block_on(same_commit).unwrap(), (Ok(6), Ok(6), Ok(6))));
    let data = fleet.store.inspect(|tables: &Tables| format!("{tables:?}"));
    assert!(!data.contains("secret") && fleet.pending() == 0, "{data}");
    fleet.world.crash(1);
    fleet.start(2);
    assert_eq!(fleet.text("k"), "");
    for (id, steps) in [("1", secret.to_vec()), ("3", vec![timer("u", "secret", hour)])] {
        assert!(matches!(fleet.ask_with_id("k", Some(id), &steps), Err(DurableError::IdReused)));
    }
    assert_eq!(fleet.ask_with_id("k", Some("4"), &[Step::Erase]).unwrap(), 6);
    assert_eq!(fleet.ask_with_id("other", Some("1"), &[append("o")]).unwrap(), 1);
    assert_eq!((fleet.text("k"), fleet.pending()), (String::new(), 0));
}

#[tokio::test]
async fn postgres_withdraws_messages_without_its_index_too_and_gets_a_dropped_view_back() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    server.sql("DROP INDEX durable_messages_by_key; DROP VIEW durable_json_states").await.unwrap();
    store::check_conformance(&*store::connect(&server.url()).await.unwrap()).await.unwrap();
    let repaired = "SELECT to_regclass('durable_json_states') IS NOT NULL AND NOT durable_has_index()";
    assert_eq!(server.sql(repaired).await.unwrap(), "t");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_sweep_finishes_a_large_erasure_and_spares_later_replies() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    let commit = async |expected, ids: std::ops::Range<u32>, erases: bool| {
        let mut commit = Commit::default();
        (commit.expected, commit.head) = (expected, Head { sequence: expected + 1, ..Head::default() });
        for id in ids.map(|id| id.to_string()) {
            commit.receipts.insert(id.clone().into(), Receipt { expires: 9, body: "reply".into() });
            commit.receipt_keys.insert(id.into(), "k".into());
        }
        commit.erased.extend(erases.then(|| "k".to_owned()));
        store.commit(group, &[commit.into()]).await.unwrap();
    };
    commit(0, 0..5_000, false).await;
    commit(1, 5_000..5_001, true).await;
    commit(2, 5_001..5_002, false).await;
    let replies = "SELECT count(*) FROM durable_receipts WHERE body = 'reply'";
    assert_eq!(server.sql(replies).await.unwrap(), "3002");
    while store.expire(group, &[0], 1_000).await.unwrap() > 0 {}
    assert_eq!(server.sql(replies).await.unwrap(), "2");
    assert_eq!(server.sql("SELECT count(*) FROM durable_receipts").await.unwrap(), "5004", "two pointers are left");
    assert_eq!(bodies(&*store, group, &[Lookup::Receipt("4999".into())]).await.unwrap(), [Some("".into())]);
}
