//! A preview has production's token and a copy of its database. No request may cross from one to the other.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_durable::Durable;
use cluster_durable::store::{Store as _, Tables};
use cluster_manager::internal::ClusterInternals;
use cluster_sites::internal::Bug;
use cluster_testkit::{SimStore, StoreFault};
use futures_util::future::join_all;

use crate::fleet::{MS, S};
use crate::node::Log;
use crate::replicas::{Marks, P, Replicas};

const STRANGER: &str = "durable_other_database";

/// The preview's number, after production's 0 and 1.
const PREVIEW: usize = 2;

/// What [`handlers`] returns if a write has failed.
const FAILED: usize = usize::MAX;

fn production() -> Replicas {
    let mut replicas = Replicas::empty();
    replicas.spacing = S;
    replicas.start(2);
    replicas.settle();
    replicas
}

fn copy_of(replicas: &Replicas) -> SimStore<Tables> {
    SimStore::new(replicas.store.inspect(Tables::clone), 2 * MS, 64)
}

/// The preview has a seed, so it becomes a member. Returns its database.
fn start_preview(replicas: &mut Replicas) -> SimStore<Tables> {
    let copy = copy_of(replicas);
    replicas.world.start(PREVIEW, &[0]);
    replicas.serve(PREVIEW, |_| Arc::new(copy.clone()));
    copy
}

fn with_preview() -> (Replicas, SimStore<Tables>) {
    let mut replicas = production();
    let copy = start_preview(&mut replicas);
    replicas.until(2 * P, "the preview serves its copy", |replicas| replicas.serve_all(&[PREVIEW]));
    (replicas, copy)
}

/// A member without a database.
fn start_caller(replicas: &mut Replicas, node: usize) {
    replicas.world.start(node, &[0]);
    let cluster = replicas.world.cluster(node).clone();
    let caller = replicas.world.block_on(async { Durable::new(&cluster, "marks", replicas.shards) }).unwrap();
    replicas.handles.insert(node, caller);
}

fn start_on(replicas: &mut Replicas, node: usize, seed: usize, database: &SimStore<Tables>) {
    replicas.world.start(node, &[seed]);
    replicas.serve(node, |_| Arc::new(database.clone()));
}

/// The node moves its shards, and then stays for a minute, as if another group had long calls.
fn begin_long_shutdown(replicas: &mut Replicas, node: usize) {
    let cluster = replicas.world.cluster(node).clone();
    replicas.world.spawn_on(node, async move {
        let _slow_move = cluster.shard_host("other").unwrap().delay_shutdown(std::future::pending::<()>());
        cluster.shutdown(120 * S).await;
    });
    replicas.world.run_for(2 * S);
}

/// Writes to many keys through a node, ready or not, and returns the nodes that have acknowledged within two seconds.
fn handlers(replicas: &mut Replicas, node: usize) -> Vec<usize> {
    let marks: Durable<Marks> = replicas.handles[&node].clone();
    let write = async |key: usize| marks.ask(&format!("key {key}"), key, 2 * S).await.unwrap_or(FAILED);
    BTreeSet::from_iter(replicas.world.block_on(join_all((0..48).map(write)))).into_iter().collect()
}

fn handlers_in_outage(fault: StoreFault) -> Vec<usize> {
    let (mut replicas, _copy) = with_preview();
    replicas.store.set_fault(Some(fault));
    replicas.world.run_for(P + S);
    let in_outage = handlers(&mut replicas, 0);
    replicas.store.set_fault(None);
    replicas.world.run_for(5 * S);
    assert_eq!(handlers(&mut replicas, 0), [0, 1]);
    in_outage
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_without_its_database_passes_no_request_to_a_copy() {
    for fault in [StoreFault::Down, StoreFault::ReadOnly, StoreFault::Slow(30 * S)] {
        assert_eq!(handlers_in_outage(fault), [FAILED], "{fault:?}");
    }
}

#[test]
fn planted_trust_in_strangers_is_found() {
    let _planted = Bug::TrustsStrangers.plant();
    assert!(handlers_in_outage(StoreFault::Down).contains(&PREVIEW));
}

#[test]
fn a_preview_that_loses_its_copy_passes_no_request_to_production() {
    let (mut replicas, copy) = with_preview();
    copy.set_fault(Some(StoreFault::Down));
    replicas.world.run_for(P + S);
    assert_eq!(handlers(&mut replicas, PREVIEW), [FAILED]);
}

#[test]
fn a_preview_does_not_trust_copied_rows_even_if_a_later_copy_has_higher_beats() {
    let mut replicas = production();
    let copy = start_preview(&mut replicas);
    assert_eq!(handlers(&mut replicas, PREVIEW), [FAILED]);
    let later = replicas.store.inspect(Tables::clone);
    replicas.world.block_on(copy.query(|tables| *tables = later)).unwrap();
    assert_eq!(handlers(&mut replicas, PREVIEW), [FAILED]);
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, PREVIEW), [PREVIEW]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_starts_or_restarts_without_its_database_passes_no_request_on() {
    let (mut replicas, _copy) = with_preview();
    replicas.store.set_fault(Some(StoreFault::Down));
    replicas.crash(1);
    for node in [1, 3] {
        replicas.world.start(node, &[0]);
        replicas.serve(node, |pool| Arc::new(pool));
        replicas.world.run_for(P);
        assert_eq!(handlers(&mut replicas, node), [FAILED]);
    }
    replicas.store.set_fault(None);
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, 3), [0, 1, 3]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_evicted_replica_reaches_only_its_true_peers_until_and_after_it_has_a_new_row() {
    let (mut replicas, _copy) = with_preview();
    replicas.pools[&0].set_pool_fault(Some(StoreFault::Down));
    replicas.world.run_for(P + 2 * S);
    assert_eq!(handlers(&mut replicas, 0), [1]);
    // The slow answers stretch the time between the loss of the old row and the admission of the new one.
    replicas.pools[&0].set_pool_fault(Some(StoreFault::Slow(300 * MS)));
    for _ in 0..20 {
        assert!(!handlers(&mut replicas, 0).contains(&PREVIEW));
        replicas.world.run_for(100 * MS);
    }
    replicas.pools[&0].set_pool_fault(None);
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, 0), [0, 1]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_without_its_database_follows_a_rollout_of_all_its_peers() {
    let (mut replicas, _copy) = with_preview();
    replicas.pools[&0].set_pool_fault(Some(StoreFault::Down));
    replicas.world.run_for(P + 2 * S);
    for (old, new) in [(1, 3), (3, 4)] {
        replicas.start(1);
        replicas.world.run_for(3 * S);
        assert_eq!(handlers(&mut replicas, 0), [old, new]);
        replicas.stop(&[old]);
        replicas.world.run_for(2 * S);
        assert_eq!(handlers(&mut replicas, 0), [new]);
    }
}

#[test]
fn a_stranger_gets_no_requests_by_taking_the_name_of_a_server() {
    for has_same_address in [true, false] {
        let mut replicas = production();
        let copy = copy_of(&replicas);
        replicas.store.set_fault(Some(StoreFault::Down));
        replicas.world.run_for(S);
        let began = replicas.now();
        replicas.crash(1);
        let stranger = if has_same_address { 1 } else { PREVIEW };
        if has_same_address {
            replicas.world.start(stranger, &[0]);
        } else {
            replicas.world.start_replacement(stranger, 1, &[0]);
        }
        replicas.serve(stranger, |_| Arc::new(copy));
        for _ in 0..7 {
            assert_eq!(handlers(&mut replicas, 0), [FAILED]);
        }
        assert_eq!(handlers(&mut replicas, stranger), [stranger]);
        let calls = replicas.calls_since(began);
        assert!(!calls.iter().any(|call| call.from == 0 && matches!(call.end, Some((_, Ok(_))))), "{calls:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_shuts_down_calls_its_peer_but_no_stranger_who_takes_that_name() {
    for (stranger, is_orderly) in [(1, false), (1, true), (PREVIEW, false), (PREVIEW, true)] {
        let mut replicas = production();
        let copy = copy_of(&replicas);
        begin_long_shutdown(&mut replicas, 0);
        assert_eq!(handlers(&mut replicas, 0), [1]);

        if is_orderly {
            replicas.stop(&[1]);
            replicas.world.run_for(P);
        } else {
            replicas.crash(1);
        }
        if stranger == 1 {
            replicas.world.start(stranger, &[0]);
        } else {
            replicas.world.start_replacement(stranger, 1, &[0]);
        }
        replicas.serve(stranger, |_| Arc::new(copy));
        for _ in 0..7 {
            assert_eq!(handlers(&mut replicas, 0), [FAILED], "{stranger}, {is_orderly}");
        }
        assert_eq!(handlers(&mut replicas, stranger), [stranger]);
    }
}

#[test]
fn a_second_handle_on_a_replica_calls_the_servers_of_its_database() {
    let (mut replicas, _copy) = with_preview();
    for (node, servers) in [(0, &[0, 1][..]), (PREVIEW, &[PREVIEW])] {
        let cluster = replicas.world.cluster(node).clone();
        let second = replicas.world.block_on(async { Durable::new(&cluster, "marks", replicas.shards) }).unwrap();
        replicas.handles.insert(node, second);
        assert_eq!(handlers(&mut replicas, node), servers);
    }
}

/// Calls `serve` and gives it up after a second. Returns `None` then, and otherwise whether it has succeeded.
fn try_serve(replicas: &mut Replicas, node: usize, database: &SimStore<Tables>) -> Option<bool> {
    let serve = replicas.handles[&node].serve(Marks(node), Arc::new(database.clone()), replicas.settings.clone());
    replicas.world.block_on(async { Some(tokio::time::timeout(S, serve).await.ok()?.is_ok()) })
}

fn stalled_database() -> SimStore<Tables> {
    SimStore::new(Tables::default(), 30 * S, 4)
}

#[test]
fn after_a_serve_that_fails_or_is_cancelled_a_node_calls_as_before_and_can_still_serve() {
    let mut replicas = production();
    let with_other_count = SimStore::new(Tables::default(), 2 * MS, 4);
    replicas.world.block_on(with_other_count.open("marks", replicas.shards + 1, 0)).unwrap();
    start_caller(&mut replicas, 2);
    for (database, outcome) in [(with_other_count, Some(false)), (stalled_database(), None)] {
        for node in [0, 2] {
            assert_eq!(try_serve(&mut replicas, node, &database), outcome);
            assert_eq!(handlers(&mut replicas, node), [0, 1]);
        }
    }
    let database = replicas.store.clone();
    assert_eq!(try_serve(&mut replicas, 2, &database), Some(true));
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, 2), [0, 1, 2]);
}

#[test]
fn a_cancelled_serve_neither_ends_the_wait_of_another_nor_the_calls_of_a_shutdown() {
    let mut replicas = production();
    start_on(&mut replicas, 2, 0, &stalled_database());
    begin_long_shutdown(&mut replicas, 0);
    for (node, handler) in [(2, FAILED), (0, 1)] {
        assert_eq!(try_serve(&mut replicas, node, &stalled_database()), None);
        assert_eq!(handlers(&mut replicas, node), [handler]);
    }
}

#[test]
fn a_replica_that_shuts_down_follows_a_restart_of_its_peer() {
    let mut replicas = production();
    replicas.start(1);
    replicas.settle();
    begin_long_shutdown(&mut replicas, 0);
    replicas.stop(&[1]);
    replicas.world.run_for(P);
    let database = replicas.store.clone();
    start_on(&mut replicas, 1, 2, &database);
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, 0), [1, 2]);
}

#[test]
fn health_names_a_stranger_on_both_sides_until_it_stops() {
    let (log, _guard) = Log::capture();
    let (mut replicas, _copy) = with_preview();
    replicas.world.run_for(P + S);
    for (node, other) in [(0, PREVIEW), (1, PREVIEW), (PREVIEW, 0)] {
        let named = format!(
            "{} at {}",
            replicas.world.name(other),
            replicas.world.cluster(other).this_node().advertised_addr()
        );
        let problem = replicas.problem(node, STRANGER).unwrap();
        assert!(problem.contains(&named) && replicas.health(node).is_ready(), "{problem}");
    }
    let preview = format!(
        "{} at {} serves",
        replicas.world.name(PREVIEW),
        replicas.world.cluster(PREVIEW).this_node().advertised_addr()
    );
    assert_eq!(log.text().matches(&preview).count(), 2, "each of production's replicas logs it once");
    replicas.stop(&[PREVIEW]);
    replicas.world.run_for(P + S);
    assert_eq!(replicas.health(0).problems(), [""; 0]);
}

#[test]
fn a_preview_without_a_seed_stays_apart_so_a_member_that_only_calls_reaches_production() {
    let mut replicas = production();
    let copy = copy_of(&replicas);
    replicas.world.run_for(2 * S);
    replicas.world.start(PREVIEW, &[]);
    replicas.serve(PREVIEW, |_| Arc::new(copy));
    start_caller(&mut replicas, 3);
    replicas.world.run_for(2 * P);
    assert_eq!(handlers(&mut replicas, 3), [0, 1]);
    assert_eq!(handlers(&mut replicas, PREVIEW), [PREVIEW]);
    assert_eq!(replicas.health(PREVIEW).live_others, 0);
}

#[test]
fn a_newcomer_whose_clock_is_off_joins_once_it_has_seen_a_heartbeat() {
    for offset_ms in [10_000, -10_000] {
        let mut replicas = production();
        replicas.world.start(2, &[]);
        replicas.world.step_wall_clock(2, offset_ms);
        replicas.serve(2, |pool| Arc::new(pool));
        replicas.until(P / 6, "the newcomer has a shard", |replicas| !replicas.shards_of(2).is_empty());
    }
}

#[test]
fn a_member_that_only_calls_stays_with_its_database_through_an_outage_and_a_redeployment() {
    let (caller, preview, successor) = (2, 3, 4);
    let mut replicas = production();
    start_caller(&mut replicas, caller);
    assert_eq!(handlers(&mut replicas, caller), [0, 1]);
    let (original, copy) = (replicas.store.clone(), copy_of(&replicas));
    start_on(&mut replicas, preview, 0, &copy);
    for _ in 0..15 {
        replicas.world.run_for(S);
        assert_eq!(handlers(&mut replicas, caller), [0, 1]);
    }
    assert!(replicas.problem(caller, STRANGER).unwrap().contains("no requests to n003,"));

    original.set_fault(Some(StoreFault::Down));
    replicas.world.run_for(P + S);
    assert_eq!(handlers(&mut replicas, caller), [FAILED]);
    original.set_fault(None);

    replicas.stop(&[0, 1]);
    replicas.world.run_for(P);
    assert_eq!(handlers(&mut replicas, caller), [FAILED]);
    start_on(&mut replicas, successor, caller, &original);
    replicas.world.run_for(2 * S);
    assert_eq!(handlers(&mut replicas, caller), [successor]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_member_that_only_calls_and_finds_two_databases_calls_neither_until_it_is_replaced() {
    let (original, copy) = (&[0, 1][..], &[PREVIEW][..]);
    for (stopped, left) in [(copy, original), (original, copy)] {
        let (mut replicas, _copy) = with_preview();
        start_caller(&mut replicas, 3);
        assert_eq!(handlers(&mut replicas, 3), [FAILED]);
        replicas.world.run_for(P);
        replicas.stop(stopped);
        replicas.world.run_for(P);
        assert_eq!(handlers(&mut replicas, 3), [FAILED]);
        let problem = replicas.problem(3, STRANGER).unwrap();
        assert!(problem.contains("n000, n001, n002") && problem.contains("then restart this node"), "{problem}");
        if left == original {
            start_caller(&mut replicas, 4);
            assert_eq!(handlers(&mut replicas, 4), original);
            assert_eq!(replicas.problem(4, STRANGER), None);
        }
    }
}

#[test]
fn a_member_that_only_calls_takes_no_replica_without_its_database_for_another_side() {
    let mut replicas = production();
    replicas.pools[&0].set_pool_fault(Some(StoreFault::Down));
    replicas.world.run_for(P + 2 * S);
    for old in [1, 2] {
        replicas.start(1);
        replicas.world.run_for(3 * S);
        replicas.stop(&[old]);
    }
    replicas.world.run_for(2 * S);
    start_caller(&mut replicas, 4);
    assert_eq!(handlers(&mut replicas, 4), [3]);
    assert_eq!(replicas.problem(4, STRANGER), None);
}
