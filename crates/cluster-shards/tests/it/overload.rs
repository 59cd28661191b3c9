//! More requests than a shard or the store can serve, and requests during an outage.

use cluster_manager::Fate;
use cluster_testkit::StoreFault;
use outside_tools::sized;

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, P, S};

#[test]
fn an_overloaded_shard_answers_what_it_can_and_refuses_the_rest() {
    for rate in [60, 100] {
        let mut bank = Bank::new(8, 20 * MS, 8).open(1);
        bank.repeat(rate, 15, |bank, n| {
            bank.send(0, Order::Deposit, S);
            if n % 20 == 0 {
                bank.send(1, Order::Read, S);
            }
        });
        let health = bank.health(0).to_string();
        let (hot, other): (Vec<_>, Vec<_>) = bank.calls(S).into_iter().partition(|call| call.key == bank.keys[0]);
        let [answered, _, unknown] = tally(&hot);
        assert!(answered >= 47 * 15 && unknown == 0, "{:?}", tally(&hot));
        assert_eq!(bank.books().deposits, answered);
        assert!(other.iter().all(|call| call.outcome.is_ok() && call.took < 20 * MS), "{other:?}");
        assert!(health.contains("shard 0: it refuses requests"), "{health}");
        bank.world.run_for(2 * P);
        assert_eq!(bank.health(0).shards[0].problems, []);
    }
}

/// With one request of each shard in the store's queue, each would wait for 3.2 s.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_overloaded_store_keeps_its_goodput() {
    let mut bank = Bank::new(256, 100 * MS, 8).open(2);
    bank.repeat(160, 10, |bank, n| bank.send(n, Order::Deposit, S));
    bank.calls(MS);
    let seconds = sized(5, 20);
    bank.repeat(160, seconds, |bank, n| bank.send(n, Order::Deposit, S));
    let calls = tally(&bank.calls(MS));
    assert!(calls[0] > 80 * seconds as usize * 8 / 10, "{calls:?}");

    bank.calls(2 * S);
    bank.repeat(40, 5, |bank, n| bank.send(n, Order::Deposit, S));
    assert_eq!(tally(&bank.calls(S)), [200, 0, 0]);
}

#[test]
fn impatient_callers_do_not_throttle_slow_handlers_that_share_nothing() {
    let mut bank = Bank::new(128, MS, 8).open(1);
    bank.repeat(100, 10, |bank, n| {
        bank.send(1 + n % 127, Order::Wait(600 * MS), S);
        if n % 10 == 0 {
            bank.send(0, Order::Wait(50 * MS), 20 * MS);
        }
    });
    assert_eq!(tally(&bank.calls(S))[0], 1_000);
}

#[test]
fn requests_for_a_shard_that_hangs_are_not_sent_and_leave_room_for_other_shards() {
    let mut bank = Bank::new(8, MS, 8).open(1);
    bank.send(0, Order::Wait(20 * S), 30 * S);
    bank.world.run_for(S);
    for _ in 0..340 {
        bank.send(0, Order::Carry("x".repeat(100_000)), 10 * S);
    }
    bank.world.run_for(3 * S);
    assert_eq!(bank.ask(1, Order::Carry("x".repeat(100_000)), S).unwrap(), 1);
    assert_eq!(tally(&bank.calls(8 * S)), [0, 340, 0]);
}

#[test]
fn an_outage_does_not_multiply_the_load() {
    let mut bank = Bank::new(8, MS, 8).open(2);
    let shard = bank.shards_at(3)[0];
    bank.world.crash(3);
    bank.world.run_for(100 * MS);
    let before = bank.world.packets().sent_bytes;
    bank.repeat(10, 2, |bank, _| bank.send(shard, Order::Carry("x".repeat(50_000)), 10 * S));
    assert_eq!(tally(&bank.calls(P)), [20, 0, 0]);
    let copies = (bank.world.packets().sent_bytes - before) / 50_000;
    assert!(copies < 2 * 20, "20 requests cost as much as {copies}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn goodput_returns_soon_after_the_store() {
    let mut bank = Bank::new(64, 10 * MS, 8).open(3);
    bank.store.set_fault(Some(StoreFault::Down));
    bank.repeat(50, sized(8, 20), |bank, n| bank.send(n, Order::Deposit, S));
    assert_eq!(bank.ask(0, Order::Read, S).unwrap_err().fate(), Fate::NotSent);
    assert!((3..6).all(|i| bank.health(i).is_ready()), "members that have served stay ready");
    bank.store.set_fault(None);
    bank.calls(2 * S);
    bank.repeat(50, 5, |bank, n| bank.send(n, Order::Deposit, S));
    assert_eq!(tally(&bank.calls(S)), [250, 0, 0]);
}

#[test]
fn health_counts_queues_refusals_and_loads() {
    let mut bank = Bank::new(8, 100 * MS, 8).open(1);
    bank.send(0, Order::Wait(2 * S), 5 * S);
    bank.world.run_for(100 * MS);
    bank.repeat(3, 1, |bank, _| bank.send(0, Order::Read, 1_500 * MS));
    assert_eq!(bank.health(3).shard_stats[0].requests_waiting, 3);
    assert!(bank.ask(0, Order::Read, S / 2).unwrap_err().is_overloaded());
    let stats = bank.health(3).shard_stats.remove(0);
    assert_eq!((stats.requests_waiting, stats.requests_refused), (0, 4));
    assert_eq!((stats.loads, stats.loads_failed, stats.load_time), (8, 0, 800 * MS));

    bank.books().broken.insert(3);
    bank.send(1, bank.forward(MS, 1, Order::Read), S);
    bank.world.run_for(200 * MS);
    let stats = bank.health(3).shard_stats.remove(0);
    assert_eq!((stats.cycles, stats.states_dropped, stats.loads_failed), (1, 1, 1));
}
