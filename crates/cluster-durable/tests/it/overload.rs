//! A store that is offered more than it takes, stalls or refuses writes keeps its goodput, or gets it back.

use std::time::Duration;

use cluster_durable::DurableError;
use cluster_testkit::StoreFault;
use cluster_testkit::storage::StoreCosts;
use outside_tools::{first_of, sized};

use crate::fleet::{Fleet, MS, S, SHARDS, Step, Texts, append};
use crate::load::{Outcomes, offer, offer_writes};
use crate::wrapper::Abilities;

/// Runs the load, with a fault from its fifth second on.
fn disturbed(fleet: &mut Fleet, load: impl Future<Output = Outcomes>, fault: StoreFault, span: Duration) -> Outcomes {
    let store = fleet.store.clone();
    let disturb = async {
        tokio::time::sleep(5 * S).await;
        store.set_fault(Some(fault));
        tokio::time::sleep(span).await;
        store.set_fault(None);
    };
    fleet.world.block_on(async { tokio::join!(biased; load, disturb).0 })
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn look_ups_recover_from_a_stall_while_the_load_goes_on() {
    // That is 60 % of what 128 look-ups in a call allow.
    for (latency, rate) in first_of(1, [(200 * MS, 192), (50 * MS, 768)]) {
        for abilities in first_of(1, Abilities::BOTH) {
            let mut fleet = Fleet::on(latency, abilities);
            let load = offer_writes(fleet.caller.clone(), rate, 25, 20 * S);
            let outcomes = disturbed(&mut fleet, load, StoreFault::Slow(60 * S), S);
            assert!(outcomes.goodput(20..25) >= rate * 95 / 100, "{abilities:?}: {}", outcomes.goodput(20..25));
        }
    }
}

/// A write is a state and an id.
fn limit_writes(fleet: &Fleet, per_second: u32) {
    let mut costs = StoreCosts::default();
    costs.row_written = S / per_second / 2;
    fleet.store.set_costs(costs);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_store_that_is_offered_too_much_answers_what_it_can_and_the_rest_is_overloaded() {
    for (latency, timeout) in first_of(2, [(2 * MS, 5 * S), (200 * MS, 20 * S), (40 * MS, 5 * S), (2 * MS, 2 * S)]) {
        let mut fleet = Fleet::on(latency, Abilities::All);
        limit_writes(&fleet, 120);
        let outcomes = fleet.world.block_on(offer_writes(fleet.caller.clone(), 240, 15, timeout));
        // A commit works for about 300 ms more than it waits.
        let work = 300 * MS + latency;
        let peak = 120.0 * work.div_duration_f64(work + latency);
        assert!(f64::from(outcomes.goodput(5..15)) >= 0.8 * peak, "{latency:?}: {} of {peak}", outcomes.goodput(5..15));
        assert_eq!(outcomes.count(|error| !matches!(error, DurableError::Overloaded(_))), 0, "{latency:?}");
        assert!(
            fleet.problem(1, "durable_overloaded").is_some() && fleet.problem(1, "durable_key_overloaded").is_none()
        );
    }
}

#[test]
fn an_overloaded_store_has_its_goodput_back_within_ten_seconds_of_any_fault() {
    let faults = [
        (StoreFault::Slow(60 * S), 1),
        (StoreFault::ReadOnly, 8),
        (StoreFault::Down, 3),
        (StoreFault::Slow(2 * S), 8),
        (StoreFault::Slow(60 * S), 12),
        (StoreFault::LostReplies { one_in: 2 }, 8),
    ];
    for (fault, seconds) in first_of(2, faults) {
        let mut fleet = Fleet::on(40 * MS, Abilities::All);
        limit_writes(&fleet, 60);
        let load = offer_writes(fleet.caller.clone(), 120, seconds + 25, 5 * S);
        let outcomes = disturbed(&mut fleet, load, fault, seconds * S);
        let after = outcomes.goodput(seconds + 15..seconds + 25);
        // A commit waits for 40 ms, and works for 340 ms.
        assert!(after >= 60 * 340 / 380 * 95 / 100, "{fault:?}: {after}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn while_the_store_refuses_writes_no_shard_is_reloaded_and_new_requests_are_certain() {
    let mut fleet = Fleet::new();
    let loads = fleet.health(1).shard_stats[0].loads;
    let load = offer_writes(fleet.caller.clone(), 100, 10, 2 * S);
    let outcomes = disturbed(&mut fleet, load, StoreFault::ReadOnly, 4 * S);
    assert_eq!(fleet.health(1).shard_stats[0].loads, loads);
    assert!(outcomes.count(|error| matches!(error, DurableError::Unknown(_))) < 30);
    let is_certain =
        |error: &DurableError| matches!(error, DurableError::Unavailable(it) if it.contains("refuses writes"));
    assert!(outcomes.count(is_certain) > 200);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn while_the_store_is_down_look_ups_are_refused_with_its_error_and_not_as_overloaded() {
    let mut fleet = Fleet::on(40 * MS, Abilities::All);
    let load = offer_writes(fleet.caller.clone(), 100, 8, S);
    let outcomes = disturbed(&mut fleet, load, StoreFault::Down, 4 * S);
    assert_eq!(outcomes.count(|error| matches!(error, DurableError::Overloaded(_))), 0);
    assert!(outcomes.count(|error| error.to_string().contains("the store is down")) > 250);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_that_alone_has_lost_the_store_gives_its_shards_to_the_others() {
    for fault in [StoreFault::Down, StoreFault::ReadOnly, StoreFault::Slow(60 * S)] {
        let mut fleet = Fleet::new();
        let pool = fleet.store.pool(4);
        fleet.start_on(2, Texts::<1>, SHARDS, Abilities::All.of(pool.clone())).unwrap();
        fleet.world.run_for(5 * S);
        let cut_off = Some(fleet.world.name(2).clone());
        let key = (0..99).map(|n| n.to_string()).find(|key| fleet.caller.owner(key) == cut_off).unwrap();
        pool.set_pool_fault(Some(fault));
        assert_eq!(fleet.world.block_on(fleet.caller.ask(&key, vec![append("x")], 120 * S)).unwrap(), 1, "{fault:?}");
    }
}

#[test]
fn a_hot_key_with_long_requests_leaves_room_for_its_shard() {
    let mut fleet = Fleet::with_shards(1, |_| {});
    let caller = fleet.caller.clone();
    fleet.ask("hot", &[Step::Grow(100_000)]).unwrap();
    let long = vec![Step::Require("x".repeat(100_000)), Step::Wait(50 * MS)];
    let seconds = sized(5, 20) as u32;
    let hot = offer(40, seconds, async |_| caller.ask("hot", long.clone(), 20 * S).await);
    let others = offer(4, seconds, async |n| caller.ask(&n.to_string(), vec![append("x")], 20 * S).await);
    let (hot, others) = fleet.world.block_on(async { tokio::join!(biased; hot, others) });
    assert!(others.slowest() < 100 * MS && hot.goodput(1..seconds) >= 19, "{:?}", others.slowest());
}
