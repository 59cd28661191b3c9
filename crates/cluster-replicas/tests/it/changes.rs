//! Changes of the layout: under load, when something holds them up, and when there is data from before the layout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::health::ProblemKind;
use cluster_manager::internal::ClusterInternals;
use cluster_replicas::{Change, ChangeError, Handoff, HandoffError, LAYOUT_FILE, Phase, Replicas};
use futures_util::FutureExt;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::db::{Db, Put, S, get, put};
use crate::fleet::{Fleet, KEYS, TIMEOUT, failed_reads, id, until, write_all};

const STALLED: ProblemKind = ProblemKind::LAYOUT_STALLED;

fn adding(names: &[&str]) -> Change {
    names.iter().fold(Change::new(), |change, name| change.adding(id(name)))
}

/// Starts a store whose handoffs pass through `handoff`.
async fn start_custom<D>(
    fleet: &mut Fleet,
    name: &'static str,
    handoff: impl Fn(Arc<Db>, Handoff) -> D + Send + Sync + 'static,
) where
    D: Future<Output = Result<(), HandoffError>> + Send + 'static,
{
    let (cluster, db) = (fleet.join(name, |builder| builder), fleet.db(name));
    let replicas = Replicas::new(&cluster);
    let store = replicas.store(fleet.directory(name), move |order| handoff(Arc::clone(&db), order)).await.unwrap();
    fleet.db(name).answer(&cluster, &store);
}

/// Writes new keys, and reads an earlier one after each.
async fn load(replicas: Replicas, first_key: u64, written: &AtomicU64) {
    for key in first_key.. {
        put(&replicas, key, 1).await.unwrap();
        assert_eq!(get(&replicas, first_key.midpoint(key)).await.unwrap(), Some(1));
        written.fetch_add(1, Ordering::Relaxed);
        sleep(S / 100).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn no_request_fails_while_one_store_grows_to_seven_and_shrinks_to_five_and_each_scans_once() {
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let mut fleet = Fleet::of(&["a"]).await;
    write_all(&fleet.at("a"), 1).await;
    for name in &names[1..] {
        fleet.start(name).await;
    }
    fleet.settled().await;
    let written = [0, 0].map(AtomicU64::new);
    let client = Replicas::of_client(&fleet.connect("a").await);
    let changes = async {
        fleet.change("a", adding(&names[1..3])).await;
        fleet.change("g", adding(&names[3..])).await;
        fleet.change("b", Change::new().removing(id("a")).removing(id("b"))).await
    };
    let layout = tokio::select! {
        () = load(fleet.at("c"), 1_000_000, &written[0]) => unreachable!(),
        () = load(client, 2_000_000, &written[1]) => unreachable!(),
        layout = changes => layout,
    };
    assert!(written.iter().all(|count| count.load(Ordering::Relaxed) > 30), "{written:?}");
    assert_eq!(failed_reads(&fleet.at("a"), 1).await, 0);
    // A store copies for each change whose old ring has it, and deletes after each change from its first on.
    let scans = [(3, 3), (2, 3), (2, 3), (1, 2), (1, 2), (1, 2), (1, 2)];
    for (name, expected) in names.into_iter().zip(scans) {
        let db = fleet.db(name);
        assert_eq!(
            (db.copy_scans.load(Ordering::Relaxed), db.delete_scans.load(Ordering::Relaxed)),
            expected,
            "{name}"
        );
        let owns = |key: &u64| layout.owners(key.to_le_bytes()).iter().any(|owner| owner.name == id(name));
        assert!(fleet.keys_of(name).iter().all(owns), "{name} has kept a key of others");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_whose_stores_have_all_been_replaced_finds_the_new_ones() {
    let mut fleet = Fleet::of(&["a", "b", "c"]).await;
    let client = Replicas::of_client(&fleet.connect("a").await);
    write_all(&client, 1).await;
    for name in ["d", "e", "f"] {
        fleet.start(name).await;
    }
    fleet.change("a", adding(&["d", "e", "f"]).removing(id("a")).removing(id("b")).removing(id("c"))).await;
    for name in ["a", "b", "c"] {
        fleet.nodes.remove(name).unwrap().shutdown(5 * S).await;
    }
    assert_eq!(client.layout().unwrap().version(), 1);
    failed_reads(&client, 1).await;
    until("the client has the new layout", async || client.layout().unwrap().version() == 4).await;
    assert_eq!(failed_reads(&client, 1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_does_not_delay_a_fetch_from_one_that_is_ahead() {
    let fleet = Fleet::of(&["a", "b", "c"]).await;
    let client = Replicas::of_client(&fleet.connect("a").await);
    write_all(&client, 1).await;
    fleet.net.isolate("c");
    // This failure begins a search, which waits for c for two seconds.
    client.write("key", &Put { key: 0, version: 1 }, Duration::ZERO).await.unwrap_err();
    sleep(S / 10).await;
    fleet.begin("a", Change::new().with_weight(id("a"), 2)).await;
    client.write(0_u64.to_le_bytes(), &Put { key: 0, version: 2 }, S).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dead_newcomer_is_named_in_health_and_its_change_can_be_abandoned() {
    let mut fleet = Fleet::of(&["a", "b", "c"]).await;
    let before = fleet.settled().await;
    write_all(&fleet.at("a"), 1).await;
    fleet.start("d").await;
    let operator = fleet.at("a");
    let plan = operator.plan(&adding(&["d"]), TIMEOUT).await.unwrap();
    fleet.kill("d");
    operator.apply(&plan, TIMEOUT).await.unwrap();
    fleet.until_problem("b", STALLED, "d is down").await;
    fleet.until_problem("b", STALLED, "cannot copy to d").await;
    assert!(fleet.nodes["b"].metrics_now().value("cluster_layout_stalled", "layout") == Some(1.0));
    assert!(operator.status(S).await.unwrap().waiting_for.contains(&"d is down".to_owned()));
    write_all(&operator, 2).await;
    assert!(matches!(operator.plan(&adding(&["d"]), S).await, Err(ChangeError::Conflict(_))));

    assert!(matches!(fleet.at("c").abandon(1, TIMEOUT).await, Err(ChangeError::Conflict(_))));
    fleet.at("c").abandon(2, TIMEOUT).await.unwrap();
    assert_eq!(fleet.settled().await.ring(), before.ring());
    assert_eq!(fleet.problems("b", STALLED).await, [""; 0]);
    assert_eq!(failed_reads(&operator, 2).await, 0);
    let outdated = operator.apply(&plan, TIMEOUT).await.unwrap_err().to_string();
    assert!(outdated.contains("plan again"), "{outdated}");
}

#[tokio::test(start_paused = true)]
async fn a_store_of_both_rings_that_gains_keys_and_is_down_is_named_in_health() {
    let mut fleet = Fleet::of(&["a", "b", "c", "d"]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.kill("d");
    fleet.connected().await;
    fleet.begin("a", Change::new().removing(id("a"))).await;
    fleet.until_problem("b", STALLED, "d is down").await;
    fleet.until_problem("b", STALLED, "abandon --if-version 2").await;
}

#[tokio::test(start_paused = true)]
async fn a_scan_that_hangs_is_named_in_health_until_it_goes_on_however_slowly() {
    let mut fleet = Fleet::default();
    let may_scan = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&may_scan);
    start_custom(&mut fleet, "a", move |_, handoff| {
        let gate = Arc::clone(&gate);
        async move {
            gate.acquire().await?.forget();
            for key in 0..7_u64 {
                match &handoff {
                    Handoff::Copy(copier) => copier.send(key.to_le_bytes(), &Put { key, version: 1 }).await?,
                    Handoff::Delete(keys) => assert!(keys.contains(key.to_le_bytes())),
                }
                sleep(10 * S).await;
            }
            Ok(())
        }
    })
    .await;
    fleet.create(&["a"]).await;
    fleet.start("b").await;
    let operator = fleet.at("b");
    fleet.begin("b", Change::new().replacing(id("a"), id("b"))).await;
    fleet.until_problem("b", STALLED, "a is stalled").await;
    for (handoff, version) in [("`Handoff::Copy` has neither", 2), ("`Handoff::Delete` has neither", 4)] {
        fleet.until_problem("a", STALLED, handoff).await;
        may_scan.add_permits(1);
        until("the problem is gone", async || fleet.problems("a", STALLED).await.is_empty()).await;
        let a = operator.status(S).await.unwrap().stores.remove(0);
        assert!(a.version == version && (version == 2 || a.is_deleting), "the scan still runs: {a:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_operators_with_different_changes_one_wins_and_the_other_is_told() {
    let mut fleet = Fleet::of(&["a", "b", "c"]).await;
    fleet.start("d").await;
    fleet.start("e").await;
    fleet.settled().await;
    let (one, other) = (fleet.at("d"), fleet.at("e"));
    let plans =
        [one.plan(&adding(&["d"]), TIMEOUT).await.unwrap(), other.plan(&adding(&["e"]), TIMEOUT).await.unwrap()];
    let winner = match tokio::join!(one.apply(&plans[0], TIMEOUT), other.apply(&plans[1], TIMEOUT)) {
        (Ok(_), Err(ChangeError::Conflict(_))) => &plans[0],
        (Err(ChangeError::Conflict(_)), Ok(_)) => &plans[1],
        outcomes => panic!("{outcomes:?}"),
    };
    assert_eq!(*fleet.settled().await.ring(), winner.ring);
}

#[tokio::test(start_paused = true)]
async fn a_scan_that_fails_panics_or_drops_a_send_does_not_count_and_is_repeated() {
    let mut fleet = Fleet::default();
    let attempts = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&attempts);
    start_custom(&mut fleet, "a", move |db, handoff| {
        let attempt = counted.fetch_add(1, Ordering::Relaxed);
        async move {
            match (attempt, handoff) {
                (0, _) => Err("the disk is on fire".into()),
                (1, _) => panic!("as the test intends"),
                (2, Handoff::Copy(copier)) => {
                    for put in db.snapshot() {
                        copier.send(put.key.to_le_bytes(), &put).now_or_never();
                    }
                    Ok(())
                }
                (_, handoff) => db.hand_off(handoff).await,
            }
        }
    })
    .await;
    fleet.create(&["a"]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.start("b").await;
    fleet.begin("a", Change::new().replacing(id("a"), id("b"))).await;
    for reason in ["the disk is on fire", "has panicked", "was dropped"] {
        fleet.until_problem("a", STALLED, reason).await;
    }
    fleet.settled().await;
    assert_eq!((fleet.keys_of("a"), fleet.keys_of("b")), (vec![], Vec::from_iter(KEYS)));
    assert_eq!(attempts.load(Ordering::Relaxed), 5, "four copies and a deletion");
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_deletion_that_could_erase_the_keys_that_it_returns() {
    let mut fleet = Fleet::default();
    let may_delete = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&may_delete);
    start_custom(&mut fleet, "a", move |db, handoff| {
        let gate = Arc::clone(&gate);
        async move {
            if let Handoff::Delete(_) = handoff {
                drop(gate.acquire().await);
            }
            db.hand_off(handoff).await
        }
    })
    .await;
    fleet.create(&["a"]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.start("b").await;
    fleet.begin("b", Change::new().replacing(id("a"), id("b"))).await;
    let operator = fleet.at("b");
    // The operator does not wait until a has announced its deletion.
    while operator.status(S).await.unwrap().layout.unwrap().phase() != Phase::Stable {
        sleep(S / 1_000).await;
    }
    let back = operator.plan(&Change::new().replacing(id("b"), id("a")), TIMEOUT).await.unwrap();
    let error = operator.apply(&back, 5 * S).await.unwrap_err();
    assert!(matches!(&error, ChangeError::Unavailable(text) if text.starts_with("a is still deleting")), "{error}");
    may_delete.add_permits(1);
    assert_eq!(operator.apply(&back, TIMEOUT).await.unwrap().phase(), Phase::Copying);
    fleet.settled().await;
    assert_eq!(fleet.keys_of("a"), Vec::from_iter(KEYS));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_lands_after_the_scan_does_not_count_and_is_sent_to_the_new_owner() {
    let mut fleet = Fleet::of(&["a"]).await;
    fleet.start("b").await;
    fleet.settled().await;
    let (old_owner, writer) = (fleet.db("a"), fleet.at("b"));
    let closed = old_owner.gate.write().await;
    let change = async {
        sleep(S).await;
        fleet.change("b", Change::new().replacing(id("a"), id("b"))).await;
        drop(closed);
    };
    let (written, ()) = tokio::join!(writer.write(7_u64.to_le_bytes(), &Put { key: 7, version: 1 }, TIMEOUT), change);
    written.unwrap();
    assert_eq!(fleet.keys_of("b"), [7]);
}

/// Only a and b have the writes, and b is slow. So a must not complete a cover with c.
#[tokio::test(start_paused = true)]
async fn the_scan_of_a_directory_that_was_emptied_meanwhile_does_not_count() {
    let mut fleet = Fleet::default();
    let may_copy = [0, 0].map(|permits| Arc::new(Semaphore::new(permits)));
    for (name, gate) in ["a", "b"].into_iter().zip(may_copy.clone()) {
        let handoff = move |db: Arc<Db>, handoff| {
            let gate = Arc::clone(&gate);
            async move {
                drop(gate.acquire().await);
                db.hand_off(handoff).await
            }
        };
        start_custom(&mut fleet, name, handoff).await;
    }
    fleet.start("c").await;
    fleet.start("d").await;
    fleet.create(&["a", "b", "c"]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.settled().await;
    fleet.db("c").entries.lock().clear();
    let operator = fleet.at("d");
    fleet.begin("d", Change::new().replacing(id("a"), id("d"))).await;
    until("a enforces the change", async || operator.status(S).await.unwrap().stores[0].version == 2).await;

    fleet.nodes["a"].storage().set_aside(&fleet.directory("a").join(LAYOUT_FILE)).unwrap();
    fleet.db("a").entries.lock().clear();
    may_copy[0].add_permits(1);
    fleet.until_problem("a", STALLED, "was removed or changed").await;
    sleep(5 * S).await;
    assert_eq!(operator.layout().unwrap().phase(), Phase::Copying);
    assert_eq!(failed_reads(&fleet.at("a"), 1).await, 0);
    may_copy[1].add_permits(1);
    until("the change has finished", async || operator.layout().unwrap().version() == 4).await;
    assert_eq!(fleet.keys_of("d"), Vec::from_iter(KEYS));
}

/// Adoption is the same as the second half: data from before the first layout, on stores that may not own it.
#[tokio::test(start_paused = true)]
async fn recovery_from_two_lost_disks_deletes_nothing_and_restores_what_has_survived() {
    let names = ["a", "b", "c", "d", "spare"];
    let mut fleet = Fleet::of(&names[..4]).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.wipe("b").await;
    fleet.wipe("c").await;
    assert!(failed_reads(&fleet.at("a"), 1).await > 0);

    for name in &names[..4] {
        fleet.kill(name);
        fleet.remove_layout_file(name);
    }
    fleet.db("spare").entries.lock().insert(1_000, 1);
    for name in names {
        fleet.start_with(name, |builder| builder.metadata([("place", format!("new {name}"))])).await;
    }
    let survivors = names.map(|name| fleet.db(name).snapshot());
    fleet.create(&names[..4]).await;
    assert_eq!(names.map(|name| fleet.keys_of(name).len()), survivors.each_ref().map(Vec::len));
    for Put { key, version } in survivors[..4].concat() {
        put(&fleet.at("a"), key, version).await.unwrap();
    }
    fleet.change("a", Change::new().with_weight(id("a"), 2)).await;
    assert_eq!(failed_reads(&fleet.at("b"), 1).await, 0);
    assert_eq!(fleet.keys_of("spare"), [1_000], "a disk that was never in a ring deletes nothing");
}
