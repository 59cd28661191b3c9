//! Replicas that reach their store but not each other, or each other but not their store.

use cluster_durable::store::Tables;
use cluster_sites::internal::Bug;
use cluster_testkit::StoreFault;
use outside_tools::first_of;

use crate::fleet::{MS, S};
use crate::replicas::{P, Replicas};

/// Returns what is wrong, so that a planted mistake can be seen to cause it.
fn one_side_serves(replicas: &mut Replicas, winners: &[usize], losers: &[usize]) -> Result<(), String> {
    let began = replicas.now();
    replicas.world.run_for(3 * P);
    let decided = replicas.now();
    for _ in 0..20 {
        let is_out = |node: &usize| !replicas.health(*node).is_ready() && replicas.shards_of(*node).is_empty();
        if !losers.iter().all(is_out) || !replicas.serve_all(winners) {
            let all = replicas.running().into_iter().map(|node| format!("{node}: {}", replicas.health(node)));
            return Err(format!("{winners:?} do not serve alone:\n{}", Vec::from_iter(all).join("\n")));
        }
        replicas.world.run_for(S);
    }
    let has_returned = |owners: &&Vec<usize>| (1..owners.len()).any(|at| owners[..at].contains(&owners[at]));
    if let Some(owners) = replicas.owners_since(began).iter().find(has_returned) {
        return Err(format!("a shard has gone back and forth: {owners:?}"));
    }
    match replicas.calls_since(decided).iter().find(|call| matches!(call.end, Some((_, Err(_))))) {
        Some(call) => Err(format!("a request has failed: {call:?}")),
        None => Ok(()),
    }
}

/// Its nodes are of different ages, the first being the oldest.
pub(crate) fn started_in_order(count: usize) -> Replicas {
    let mut replicas = Replicas::empty();
    for _ in 0..count {
        replicas.start(1);
        replicas.world.run_for(100 * MS);
    }
    replicas.settle();
    replicas
}

fn heals(mut replicas: Replicas) {
    replicas.world.heal();
    replicas.settle();
    assert!(replicas.running().into_iter().all(|node| !replicas.shards_of(node).is_empty()));
    replicas.audit();
}

#[test]
fn in_a_partition_the_larger_side_serves_and_of_equal_halves_one() {
    let sides: [(&[usize], &[usize]); 4] = [(&[1, 2], &[0]), (&[0], &[1]), (&[1, 2], &[0, 3]), (&[2, 3, 4], &[0, 1])];
    for (winners, losers) in first_of(2, sides) {
        let mut replicas = started_in_order(winners.len() + losers.len());
        replicas.world.partition(winners, losers);
        assert_eq!(one_side_serves(&mut replicas, winners, losers), Ok(()));
        heals(replicas);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_partition_in_one_direction_is_settled_too() {
    for (from, to) in [(&[0][..], &[1, 2][..]), (&[1, 2], &[0])] {
        let mut replicas = started_in_order(3);
        replicas.world.cut_one_way(from, to);
        assert_eq!(one_side_serves(&mut replicas, &[1, 2], &[0]), Ok(()), "from {from:?}");
        heals(replicas);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn of_two_nodes_with_a_broken_path_the_younger_gives_way() {
    let mut replicas = started_in_order(4);
    replicas.world.partition(&[1], &[2]);
    assert_eq!(one_side_serves(&mut replicas, &[0, 1, 3], &[2]), Ok(()));
    heals(replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_path_that_has_healed_is_soon_used_again() {
    for seconds in first_of(1, [12, 20]) {
        let mut replicas = started_in_order(3);
        replicas.world.partition(&[1], &[2]);
        replicas.world.run_for(seconds * S);
        replicas.world.heal();
        replicas.world.run_for(P);
        for _ in 0..8 {
            assert!(replicas.serve_all(&[0, 1, 2]), "after a break of {seconds} s: {}", replicas.health(2));
            replicas.world.run_for(S);
        }
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_side_that_gave_way_does_not_win_by_growing_but_takes_over_if_the_other_ends() {
    let mut replicas = started_in_order(3);
    replicas.world.partition(&[0, 1], &[2]);
    replicas.world.run_for(3 * P);
    let newcomers = replicas.start(2);
    replicas.world.partition(&[0, 1], &newcomers);
    assert_eq!(one_side_serves(&mut replicas, &[0, 1], &[2, 3, 4]), Ok(()));
    [0, 1].into_iter().for_each(|node| replicas.crash(node));
    replicas.until(P + 3 * S, "the other side serves", |replicas| replicas.serve_all(&[2, 3, 4]));
    replicas.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn planted_trust_in_silence_is_found() {
    let _planted = Bug::TrustsSilence.plant();
    let mut replicas = started_in_order(4);
    replicas.world.partition(&[1, 2], &[0, 3]);
    let mut fewer = started_in_order(2);
    fewer.world.partition(&[0], &[1]);
    assert!(one_side_serves(&mut replicas, &[1, 2], &[0, 3]).and(one_side_serves(&mut fewer, &[0], &[1])).is_err());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn nodes_that_never_reach_each_other_name_the_port() {
    let mut replicas = Replicas::of(1);
    replicas.start(1);
    replicas.world.partition(&[0], &[1]);
    assert_eq!(one_side_serves(&mut replicas, &[0], &[1]), Ok(()));
    let port = replicas.world.cluster(0).this_node().advertised_addr().port();
    for (node, other) in [(0, "n001"), (1, "n000")] {
        let problem = replicas.problem(node, "durable_nodes_apart").unwrap();
        assert!(problem.contains(&format!("UDP and TCP port {port}")) && problem.contains(other), "{problem}");
    }
    heals(replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_that_loses_only_the_store_gives_way_and_is_unready() {
    for fault in first_of(1, [StoreFault::Down, StoreFault::ReadOnly, StoreFault::Slow(30 * S)]) {
        let mut replicas = started_in_order(3);
        replicas.pools[&0].set_pool_fault(Some(fault));
        replicas.until(P + 2 * S, "the others serve", |replicas| replicas.serve_all(&[1, 2]));
        assert_eq!(one_side_serves(&mut replicas, &[1, 2], &[0]), Ok(()), "{fault:?}");
        assert!(replicas.problem(0, "durable_store_lost").is_some() && replicas.health(0).is_live());
        replicas.pools[&0].set_pool_fault(None);
        replicas.world.run_for(10 * S);
        assert!(replicas.failures().is_empty(), "{fault:?}: {:?}", replicas.failures());
        heals(replicas);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_is_unready_as_soon_as_its_terms_have_run_out() {
    for fault in [StoreFault::Down, StoreFault::Slow(30 * S)] {
        let mut replicas = started_in_order(2);
        replicas.pools[&0].set_pool_fault(Some(fault));
        replicas.world.run_for(P);
        assert!(replicas.problem(0, "durable_store_lost").is_some(), "{fault:?}");
    }
}

/// The store returns for one node two seconds before it does for the others. Returns whether each has kept its shards.
fn outage_moves_nothing() -> bool {
    let mut replicas = started_in_order(3);
    let began = replicas.now();
    replicas.pools.values().for_each(|pool| pool.set_pool_fault(Some(StoreFault::Down)));
    replicas.world.run_for(60 * S);
    assert!((0..3).all(|node| replicas.health(node).is_live() && !replicas.health(node).is_ready()));
    replicas.pools[&0].set_pool_fault(None);
    replicas.world.run_for(2 * S);
    replicas.pools.values().for_each(|pool| pool.set_pool_fault(None));
    replicas.settle();
    replicas.world.run_for(10 * S);
    replicas.audit();
    replicas.owners_since(began).iter().all(|owners| owners.len() == 1)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn after_an_outage_of_the_store_all_have_time_to_renew() {
    assert!(outage_moves_nothing());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_planted_eviction_after_an_outage_is_found() {
    let _planted = Bug::EvictsAfterOutage.plant();
    assert!(!outage_moves_nothing());
}

/// Each node takes ten requests a second.
fn assert_goodput_is_back_within_5_s(replicas: &mut Replicas) {
    replicas.world.run_for(5 * S);
    let since = replicas.now();
    replicas.world.run_for(2 * S + 100 * MS);
    let calls = replicas.calls_since(since);
    let answered = calls.iter().filter(|call| matches!(call.end, Some((at, Ok(_))) if at - call.began < 100 * MS));
    assert!(answered.count() * 100 >= 95 * 20 * replicas.running().len(), "{calls:?}");
    replicas.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn goodput_is_back_within_5_s_after_any_outage_of_the_store() {
    let mut replicas = Replicas::of(3);
    for fault in first_of(1, [StoreFault::Down, StoreFault::ReadOnly]) {
        for outage in [3 * S, 5_500 * MS, 7 * S, 60 * S] {
            replicas.store.set_fault(Some(fault));
            replicas.world.run_for(outage);
            replicas.store.set_fault(None);
            assert_goodput_is_back_within_5_s(&mut replicas);
        }
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn after_an_outage_also_the_replicas_without_a_share_are_ready_at_once() {
    for outage in first_of(1, [20, 35, 50]) {
        let mut replicas = Replicas::empty();
        replicas.shards = 1;
        replicas.start(3);
        replicas.settle();
        replicas.store.set_fault(Some(StoreFault::Down));
        replicas.world.run_for(outage * S);
        let caller = replicas.handles[&0].clone();
        let refusal = replicas.world.block_on(caller.ask("k", 0, S)).unwrap_err().to_string();
        replicas.store.set_fault(None);
        replicas.until(2 * S, "all are ready", |replicas| replicas.serve_all(&[0, 1, 2]));
        assert!(refusal.contains("the store is down"), "{refusal}");
    }
}

#[test]
fn nodes_that_start_before_their_store_wait_for_it() {
    let mut replicas = Replicas::empty();
    replicas.store.set_fault(Some(StoreFault::Down));
    replicas.start(3);
    replicas.world.run_for(60 * S);
    assert!((0..3).all(|node| replicas.problem(node, "durable_store_awaited").is_some()));
    replicas.store.set_fault(None);
    assert_goodput_is_back_within_5_s(&mut replicas);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn all_shards_are_served_again_after_a_restore_that_names_other_owners() {
    let mut replicas = Replicas::of(2);
    let backup = replicas.store.inspect(Tables::clone);
    replicas.start(2);
    replicas.settle();
    replicas.stop(&[1]);
    replicas.settle();
    replicas.world.block_on(replicas.store.query(|tables| *tables = backup)).unwrap();
    assert!(replicas.time_to_serve_all(0, S) < P + 2 * S);
    replicas.settle();
    assert_eq!(replicas.store.inspect(Tables::nodes), 3);
}
