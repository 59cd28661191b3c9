//! Messages that hang, pile up, are large or cannot be read leave other work alone.

use std::time::Duration;

use cluster_testkit::storage::StoreCosts;
use outside_tools::{first_of, sized};

use crate::fleet::{Fleet, LATENCY, MS, S, Step, append, tell};
use crate::load::{offer, probe};
use crate::wrapper::Abilities;

const HANG: Step = Step::Wait(Duration::from_secs(3_600));

fn limit_bandwidth(fleet: &Fleet, megabytes_per_second: u32) {
    let mut costs = StoreCosts::default();
    costs.megabyte = S / megabytes_per_second;
    fleet.store.set_costs(costs);
}

fn timers(keys: usize, name: &str, delay: Duration) -> impl Iterator<Item = Step> {
    (0..keys).map(move |n| Step::Send(format!("{name} {n}"), vec![append("!")], delay))
}

#[test]
fn a_request_waits_for_the_handler_of_one_message_at_most() {
    for (count, handler) in [(20, 3_600 * S), (200, S / 2), (3_000, 20 * MS)] {
        let mut fleet = Fleet::new();
        fleet.send_all(vec![tell("k", &[Step::Wait(handler)]); count], 3_000);
        let caller = fleet.caller.clone();
        let outcomes = fleet.world.block_on(offer(1, 50, async |_| caller.ask("k", vec![append("x")], 20 * S).await));
        assert!(outcomes.slowest() < handler.min(5 * S) + 5 * LATENCY, "{:?} behind {count}", outcomes.slowest());
    }
}

/// The message's own look-up leaves the request no time for its look-up. What follows depends on the phase of the calls.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_request_waits_for_one_message_also_on_a_far_store_without_a_cache() {
    for phase_ms in [0, 300, 1_800, 5_000] {
        let mut fleet = Fleet::without_servers(4, 900 * MS, Abilities::All);
        fleet.settings.cache_bytes = 0;
        let mut fleet = fleet.served();
        fleet.world.run_for(phase_ms * MS);
        fleet.send_all(vec![tell("k", &[HANG]); 20], 20);
        let caller = fleet.caller.clone();
        let outcomes = fleet.world.block_on(offer(2, 40, async |_| caller.ask("k", vec![append("x")], 60 * S).await));
        assert!(outcomes.slowest() < 5 * S + 8 * 900 * MS, "{phase_ms}: {:?}", outcomes.slowest());
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_request_does_not_wait_for_a_message_that_waits_for_memory() {
    let mut fleet = Fleet::new();
    for n in 0..100 {
        fleet.ask(&n.to_string(), &[Step::Grow(1_000_000)]).unwrap();
    }
    fleet.send_all((0..100).map(|n| tell(n, &[HANG])), 100);
    fleet.world.run_for(2 * S);
    let caller = fleet.caller.clone();
    let outcomes = fleet.world.block_on(offer(100, 1, async |n| caller.ask(&n.to_string(), Vec::new(), 20 * S).await));
    assert!(outcomes.slowest() < 5 * S, "{:?}", outcomes.slowest());
}

#[test]
fn the_messages_of_a_key_go_on_while_its_requests_never_stop() {
    let mut fleet = Fleet::new();
    fleet.send_all(vec![tell("k", &[Step::Wait(10 * MS)]); 20], 20);
    let load = async |caller: cluster_durable::Durable<_>| {
        let busy = async || while caller.ask("k", vec![Step::Wait(10 * MS)], 20 * S).await.is_ok() {};
        futures_util::future::join_all((0..10).map(|_| busy())).await;
    };
    let caller = fleet.caller.clone();
    fleet.world.block_on(async { tokio::time::timeout(3 * S, load(caller)).await.unwrap_err() });
    assert_eq!(fleet.pending(), 0);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn long_messages_that_take_over_five_seconds_to_read_are_applied() {
    for abilities in Abilities::BOTH {
        let mut fleet = Fleet::without_servers(1, 2 * MS, abilities).served();
        // So that its reads have grown to their full size.
        fleet.send_all(timers(2_000, "small", S), 2_000);
        fleet.drain_to(0, 5 * S);
        let long = Step::Require("x".repeat(60_000));
        fleet.ask("long", &[Step::Grow(60_000)]).unwrap();
        // All are due at once.
        let began = fleet.world.now();
        for _ in 0..sized(20, 38) {
            let delay = 20 * S - fleet.world.now().since(began);
            fleet.ask("sender", &vec![Step::Send("long".into(), vec![long.clone()], delay); 16]).unwrap();
        }
        limit_bandwidth(&fleet, sized(3, 5) as u32);
        fleet.world.run_for(20 * S - fleet.world.now().since(began));
        fleet.drain_to(0, 30 * S);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_timers_of_long_states_fire_and_leave_other_keys_alone() {
    for abilities in Abilities::BOTH {
        let mut fleet = Fleet::without_servers(4, 2 * MS, abilities);
        fleet.settings.cache_bytes = 0;
        let mut fleet = fleet.served();
        let keys = sized(130, 300);
        for n in 0..keys {
            fleet.ask(&format!("long {n}"), &[Step::Grow(400_000)]).unwrap();
        }
        fleet.send_all((0..keys).map(|n| Step::Send(format!("long {n}"), Vec::new(), S)), 300);
        limit_bandwidth(&fleet, 8);
        let [requests, messages] = fleet.world.block_on(probe(fleet.caller.clone(), 10));
        assert!(requests.slowest() < 100 * MS, "{abilities:?}: {:?}", requests.slowest());
        assert!(messages.slowest() < S, "{abilities:?}: {:?}", messages.slowest());
        fleet.drain_to(0, 20 * S);
    }
}

fn set_unreadable(fleet: &mut Fleet, key: &'static str, is_unreadable: bool) {
    fleet.world.block_on(fleet.store.query(move |tables| tables.set_unreadable(key, is_unreadable))).unwrap();
}

#[test]
fn an_unreadable_message_is_named_and_all_others_are_applied() {
    let mut fleet = Fleet::new();
    fleet.send_all(timers(100, "key", S).chain(timers(100, "key", 2 * S)), 200);
    set_unreadable(&mut fleet, "key 50", true);
    fleet.drain_to(2, 15 * S);
    let problem = fleet.problem(1, "durable_message_fails").unwrap();
    assert!(problem.contains("\"key 50\" is unreadable") && problem.contains("a page is damaged"), "{problem}");
    let [requests, messages] = fleet.world.block_on(probe(fleet.caller.clone(), 20));
    assert!(requests.slowest().max(messages.slowest()) < 20 * LATENCY, "{:?}", messages.slowest());
    set_unreadable(&mut fleet, "key 50", false);
    fleet.drain_to(0, 6 * S);
    assert_eq!(fleet.text("key 50"), "!!");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_unreadable_state_is_named_and_all_that_are_read_with_it_are_served() {
    for abilities in Abilities::BOTH {
        let mut fleet = Fleet::on(LATENCY, abilities);
        // They have been read by the time of the damage, and wait for their states.
        fleet.settings.cache_bytes = 0;
        fleet.start(2);
        fleet.world.crash(1);
        let later = |n| tell(format!("key {n}"), &[append("!")]);
        let first = |n| tell(format!("key {n}"), &[Step::Wait(S)]);
        fleet.send_all((0..100).flat_map(|n| [first(n), later(n)]), 200);
        fleet.world.run_for(S / 2);
        set_unreadable(&mut fleet, "key 50", true);
        fleet.world.run_for(S / 4);
        let caller = fleet.caller.clone();
        // Key 50 comes last, since a read that has waited for its first message would get the state from memory.
        let read = async |n| caller.read(&format!("key {}", (n + 51) % 100), None, 5 * S).await;
        let outcomes = fleet.world.block_on(offer(200, 5, read));
        assert_eq!(outcomes.count(|_| true), 10, "{abilities:?}");
        assert_eq!(outcomes.count(|error| error.to_string().contains("\"key 50\" is unreadable")), 10, "{abilities:?}");
        assert_eq!(fleet.pending(), 1, "{abilities:?}");
        assert!(fleet.problem(2, "durable_key_fails").unwrap().contains("\"key 50\""));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn keys_whose_messages_hang_are_hardly_noticed_by_others() {
    for abilities in first_of(1, Abilities::BOTH) {
        let mut fleet = Fleet::without_servers(32, 2 * MS, abilities).served();
        fleet.send_all((0..sized(9_000, 20_000)).map(|n| tell(n, &[HANG])), 1_000);
        fleet.world.run_for(100 * MS);
        let [requests, messages] = fleet.world.block_on(probe(fleet.caller.clone(), sized(12, 60) as u32));
        let times = [requests.slowest(), messages.median(), messages.slowest()];
        assert!(times[0] < 50 * MS && times[1] < 50 * MS && times[2] < 1_500 * MS, "{abilities:?}: {times:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_burst_of_timers_for_cold_keys_is_hardly_noticed_by_others() {
    for abilities in first_of(1, Abilities::BOTH) {
        let mut fleet = Fleet::without_servers(32, 40 * MS, abilities).served();
        let rounds = sized(3, 10) as u32;
        for round in 0..rounds {
            fleet.begin("sender", &Vec::from_iter(timers(3_000, &format!("cold {round}"), 5 * S)));
        }
        fleet.world.run_for(4 * S);
        let [requests, messages] = fleet.world.block_on(probe(fleet.caller.clone(), rounds + 2));
        let times = [requests.slowest(), messages.slowest()];
        assert!(times[0] < 250 * MS && times[1] < 2 * S, "{abilities:?}: {times:?}");
        fleet.drain_to(0, 10 * S);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_busy_key_keeps_its_rate_beside_slow_keys() {
    let mut fleet = Fleet::new();
    for round in 0..80 {
        let slow = (0..30).map(|n| tell(format!("{round} {n}"), &[Step::Wait(4 * S)]));
        fleet.begin("sender", &Vec::from_iter(slow.chain(vec![tell("busy", &[append("x")]); 20])));
        fleet.world.run_for(100 * MS);
    }
    assert_eq!(fleet.text("busy").len(), 80 * 20);
}

#[test]
fn a_late_timer_passes_a_backlog_that_an_outage_has_left() {
    let mut fleet = Fleet::with_shards(1, |settings| settings.messages_per_second = 1_000);
    fleet.send_all(vec![Step::Send("slow".into(), vec![Step::Wait(100 * MS)], 5 * S); 20_000], 2_500);
    fleet.ask("sender", &[Step::Send("late".into(), vec![append("x")], 6 * S)]).unwrap();
    fleet.world.crash(1);
    fleet.world.run_for(60 * S);
    fleet.start(2);
    fleet.text("late");
    fleet.world.run_for(S);
    assert_eq!(fleet.text("late"), "x");
}
