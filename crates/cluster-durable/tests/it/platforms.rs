//! What a platform does to replicas whose arbiter is their store: it scales, rolls and loses them.

use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{Store, Tables};
use cluster_durable::{Durable, Entity, Turn};
use cluster_manager::{Channel, HandlerError};
use cluster_testkit::StoreFault;
use outside_tools::first_of;

use crate::fleet::{MS, S};
use crate::replicas::{P, Replicas};
use crate::wrapper::{RefusesFences, Wrapper};

fn assert_no_failure(replicas: &mut Replicas) {
    replicas.audit();
    assert!(replicas.failures().is_empty(), "{:?}", replicas.failures());
}

fn slowest_since(replicas: &Replicas, since: tokio::time::Instant) -> Duration {
    replicas.calls_since(since).iter().filter_map(|call| Some(call.end.as_ref()?.0 - call.began)).max().unwrap()
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn replicas_scale_to_ten_one_none_and_three_without_a_failed_request() {
    let mut replicas = Replicas::of(1);
    let began = replicas.now();
    replicas.start(9);
    replicas.settle();
    assert!((0..10).filter(|node| !replicas.shards_of(*node).is_empty()).count() >= 8);
    replicas.stop(&[0, 1, 2, 3, 4, 5, 6, 8, 9]);
    replicas.settle();
    assert_eq!(replicas.health(7).problems(), [""; 0]);
    replicas.stop(&[7]);
    replicas.world.run_for(S);
    assert_eq!(replicas.store.inspect(Tables::nodes), 0);
    replicas.start(3);
    assert!(replicas.time_to_serve_all(11, Duration::ZERO) < 500 * MS);
    replicas.settle();
    assert!(slowest_since(&replicas, began) < S, "{:?}", slowest_since(&replicas, began));
    assert_no_failure(&mut replicas);
}

#[test]
fn a_rollout_that_starts_new_ones_first_fails_no_request() {
    for count in [1, 3] {
        let mut replicas = Replicas::of(count);
        let began = replicas.now();
        for old in 0..2 * count {
            let new = replicas.start(1)[0];
            replicas.world.run_for(100 * MS);
            replicas.until(3 * S, "the new one is ready", |replicas| replicas.health(new).is_ready());
            replicas.stop(&[old]);
        }
        replicas.settle();
        assert!(slowest_since(&replicas, began) < 500 * MS, "{:?}", slowest_since(&replicas, began));
        assert_eq!((replicas.store.inspect(Tables::nodes), replicas.health(2 * count).problems()), (count, vec![]));
        assert_no_failure(&mut replicas);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_release_that_cannot_load_stays_unready_and_fails_no_request() {
    let mut replicas = Replicas::of(3);
    replicas.world.start(3, &[]);
    replicas.serve(3, |pool| Arc::new(Wrapper(RefusesFences(pool))));
    for _ in 0..300 {
        replicas.world.run_for(100 * MS);
        assert!(!replicas.health(3).is_ready());
    }
    assert!(replicas.problem(3, "shards_not_loaded").unwrap().contains("permission denied"));
    replicas.stop(&[3]);
    replicas.settle();
    assert_no_failure(&mut replicas);
}

#[test]
fn the_shards_of_a_killed_process_are_served_within_200_ms_also_by_the_last_survivor() {
    let mut replicas = Replicas::of(4);
    for killed in [0, 3, 1] {
        replicas.crash(killed);
        let took = replicas.time_to_serve_all(2, Duration::ZERO);
        assert!(took < 200 * MS, "{took:?}");
        replicas.world.run_for(3 * S + 130 * MS);
    }
    assert!(replicas.health(2).is_ready());
    assert_no_failure(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_shards_of_lost_machines_and_paused_processes_are_served_within_a_second_after_the_budget() {
    for (count, lost, is_pause) in
        first_of(2, [(3, &[0][..], true), (3, &[0, 2], false), (2, &[0], false), (12, &[0, 4, 5], false)])
    {
        let mut replicas = Replicas::of(count);
        let rest = Vec::from_iter((0..count).filter(|node| !lost.contains(node)));
        if is_pause {
            replicas.world.pause(lost[0]);
        } else {
            replicas.world.partition(lost, &rest);
            lost.iter().for_each(|node| replicas.crash(*node));
        }
        let took = replicas.time_to_serve_all(1, P + 900 * MS);
        assert!(took < P + S, "{count} without {lost:?}: {took:?}");
        assert!(replicas.serve_all(&rest));
        if is_pause {
            replicas.world.resume(lost[0]);
        }
        replicas.settle();
        replicas.audit();
        assert!(replicas.failures().iter().all(|call| lost.contains(&call.from)), "{:?}", replicas.failures());
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_pause_within_the_budget_moves_no_shard() {
    let mut replicas = Replicas::of(3);
    let began = replicas.now();
    replicas.world.pause(1);
    replicas.world.run_for(5 * S);
    replicas.world.resume(1);
    replicas.world.run_for(3 * P);
    assert!(replicas.owners_since(began).iter().all(|owners| owners.len() == 1));
    assert_no_failure(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_process_whose_application_hangs_is_replaced_although_membership_hears_it() {
    let mut replicas = Replicas::empty();
    replicas.world.run_handlers_in_application();
    replicas.start(3);
    replicas.settle();
    replicas.world.block_application(0);
    assert!(replicas.time_to_serve_all(1, P + 900 * MS) < P + S);
    replicas.world.resume(0);
    replicas.settle();
    replicas.audit();
}

#[test]
fn a_sole_process_that_was_killed_is_replaced_at_once_in_its_place_and_after_the_budget_elsewhere() {
    let mut replicas = Replicas::of(1);
    replicas.crash(0);
    replicas.world.start(0, &[]);
    replicas.serve(0, |pool| Arc::new(pool));
    assert!(replicas.time_to_serve_all(0, Duration::ZERO) < 500 * MS);
    replicas.crash(0);
    replicas.world.start_in_place_of(1, 0, &[]);
    replicas.serve(1, |pool| Arc::new(pool));
    for _ in 0..3 {
        replicas.world.run_for(S);
        assert!(replicas.problem(1, "durable_store_awaited").unwrap().contains("the heartbeat of n000"));
    }
    assert!(!replicas.health(1).problems().concat().contains("voters"));
    assert!(replicas.time_to_serve_all(1, Duration::ZERO) < P + S - 3 * S);
    replicas.settle();
    assert_eq!((replicas.store.inspect(Tables::nodes), replicas.health(1).problems()), (1, vec![]));
    assert_no_failure(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_replacement_of_a_lost_machine_may_have_its_name() {
    let mut replicas = Replicas::of(3);
    replicas.world.partition(&[0], &[1, 2]);
    replicas.crash(0);
    replicas.world.run_for(S);
    replicas.world.start_replacement(3, 0, &[]);
    replicas.serve(3, |pool| Arc::new(pool));
    replicas.until(P + S, "it has its share", |replicas| replicas.serve_all(&[1, 2, 3]));
    replicas.settle();
    replicas.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn lost_machines_leave_no_problem_behind() {
    let mut replicas = Replicas::of(3);
    replicas.world.partition(&[0, 1], &[2]);
    [0, 1].into_iter().for_each(|node| replicas.crash(node));
    replicas.world.run_for(13 * P);
    let health = replicas.health(2);
    assert_eq!((health.lost, health.problems()), (0, vec![]));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_killed_replica_is_forgotten_although_rollouts_replace_all_that_saw_it_end() {
    let mut replicas = Replicas::of(3);
    replicas.spacing = S;
    replicas.crash(0);
    replicas.world.run_for(S);
    for old in 1..=4 {
        replicas.start(1);
        replicas.settle();
        replicas.stop(&[old]);
    }
    assert!(replicas.world.cluster(6).member("n000").is_some(), "the last newcomer has heard of it");
    replicas.world.run_for(12 * P);
    assert!([5, 6].iter().all(|node| replicas.world.cluster(*node).member("n000").is_none()));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn clocks_that_are_an_hour_off_change_nothing() {
    let mut replicas = Replicas::of(3);
    let began = replicas.now();
    replicas.world.step_wall_clock(0, 3_600_000);
    replicas.world.step_wall_clock(1, -3_600_000);
    replicas.world.run_for(3 * P);
    assert!(replicas.owners_since(began).iter().all(|owners| owners.len() == 1));
    replicas.crash(0);
    assert!(replicas.time_to_serve_all(1, Duration::ZERO) < 200 * MS);
    replicas.stop(&[2]);
    replicas.settle();
    assert_no_failure(&mut replicas);
}

pub(crate) struct Visits;

impl Entity for Visits {
    const CHANNEL: Channel = Channel(101);
    type State = u64;
    type Request = ();
    type Reply = u64;

    async fn handle(&self, _: &mut Turn<Self>, count: &mut u64, (): ()) -> Result<u64, HandlerError> {
        *count += 1;
        Ok(*count)
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_group_that_only_some_replicas_add_later_shares_their_heartbeats_and_answers_a_member_without_a_store() {
    add_a_group(3, |store, _| Arc::clone(store));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_group_may_have_its_own_connections_to_the_same_database() {
    add_a_group(5, |_, replicas| Arc::new(replicas.store.pool(4)));
}

/// Two of three replicas serve it from what `store_for` makes of their first group's store.
fn add_a_group(rows: usize, store_for: impl Fn(&Arc<dyn Store>, &Replicas) -> Arc<dyn Store>) {
    let mut replicas = Replicas::empty();
    let stores: [Arc<dyn Store>; 3] = std::array::from_fn(|_| Arc::new(replicas.store.pool(4)) as _);
    for (node, store) in stores.iter().enumerate() {
        replicas.world.start(node, &[]);
        replicas.serve(node, |_| Arc::clone(store));
    }
    replicas.settle();
    for node in [1, 2] {
        let (cluster, store, settings) =
            (replicas.world.cluster(node).clone(), store_for(&stores[node], &replicas), replicas.settings.clone());
        let serve = async move { Durable::new(&cluster, "visits", 8)?.serve(Visits, store, settings).await };
        replicas.world.spawn_on(node, async { serve.await.unwrap() });
    }
    replicas.world.start(3, &[0]);
    let cluster = replicas.world.cluster(3).clone();
    let visits = replicas.world.block_on(async { Durable::<Visits>::new(&cluster, "visits", 8) }).unwrap();
    let visit_all = |replicas: &mut Replicas, count| {
        for key in 0..30 {
            assert_eq!(replicas.world.block_on(visits.ask(&key.to_string(), (), 2 * S)).unwrap(), count);
        }
    };
    visit_all(&mut replicas, 1);
    replicas.settle();
    let before = replicas.store.inspect(Tables::heartbeats).0;
    replicas.world.run_for(10 * S);
    assert!(replicas.store.inspect(Tables::heartbeats).0 - before <= rows as u64 * 2 * 10);
    assert_eq!(replicas.store.inspect(Tables::nodes), rows);
    replicas.crash(1);
    visit_all(&mut replicas, 2);
    assert_no_failure(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn thousands_of_shards_are_claimed_and_a_slow_store_still_renews_the_terms() {
    let mut replicas = Replicas::empty();
    replicas.shards = 2_500;
    replicas.start(1);
    replicas.settle();
    let mut replicas = Replicas::of(2);
    let began = replicas.now();
    replicas.store.set_fault(Some(StoreFault::Slow(S)));
    replicas.world.run_for(4 * P);
    assert!(replicas.serve_all(&[0, 1]) && replicas.owners_since(began).iter().all(|owners| owners.len() == 1));
    assert_no_failure(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_last_survivors_requests_to_lost_machines_end_with_their_eviction() {
    for lost in [&[1, 2][..], &[1, 2, 3]] {
        let mut replicas = Replicas::of(lost.len() + 1);
        let began = replicas.now();
        replicas.world.partition(lost, &[0]);
        lost.iter().for_each(|node| replicas.crash(*node));
        replicas.world.run_for(2 * P);
        // The eviction comes P after the last heartbeat was seen, which takes up to one interval.
        assert!(slowest_since(&replicas, began) < P + P / 12, "{:?}", slowest_since(&replicas, began));
        assert_no_failure(&mut replicas);
    }
}
