//! Handlers that ask other shards.

use cluster_manager::Fate;
use cluster_manager::types::Seed;

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, S};

#[test]
fn only_the_request_that_closes_a_cycle_fails() {
    let mut bank = Bank::new(16, MS, 8).open(3);
    for (len, apart) in [(1, 0), (2, 50), (2, 0), (7, 50), (7, 0)] {
        for shard in 0..len {
            let order = bank.forward((100 + apart * shard as u32) * MS, (shard + 1) % len, Order::Read);
            bank.send(shard, order, 10 * S);
        }
        assert_eq!(tally(&bank.calls(2 * S)), [len - 1, 0, 1]);
        let inner = std::mem::take(&mut bank.books().inner);
        assert_eq!(tally(&inner), [len - 1, 1, 0]);
        assert!(inner[0].took < S && format!("{:?}", inner[0]).contains("cycle"), "{inner:?}");
        assert!(apart == 0 || inner[0].key == bank.keys[0], "{inner:?}");
    }
}

#[test]
fn a_request_that_comes_back_to_its_shard_fails_whatever_the_clocks_say() {
    let mut bank = Bank::new(16, MS, 8).open(2);
    bank.world.step_wall_clock(3, 30_000);
    let [here, there] = [3, 4].map(|i| bank.shards_at(i)[0]);
    bank.send(here, bank.forward(MS, there, bank.forward(MS, here, Order::Read)), 10 * S);
    assert_eq!(tally(&bank.calls(S)), [0, 0, 1]);
    assert_eq!(bank.books().inner[0].fate(), Some(Fate::NotSent));
}

#[test]
fn a_long_wait_without_a_cycle_succeeds() {
    let mut bank = Bank::new(16, MS, 8).open(3);
    bank.send(2, Order::Wait(5 * S), 10 * S);
    bank.send(1, bank.forward(10 * MS, 2, Order::Read), 10 * S);
    bank.send(0, bank.forward(20 * MS, 1, Order::Read), 10 * S);
    assert_eq!(tally(&bank.calls(6 * S)), [3, 0, 0]);
}

/// One transfer in 64 is to its own shard.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn transfers_go_on_beside_cycles() {
    let mut bank = Bank::new(64, 5 * MS, 8).open(3);
    let mut draws = Seed::new(1).stream();
    bank.send(0, bank.forward(20 * MS, 1, Order::Deposit), 10 * S);
    bank.send(1, bank.forward(20 * MS, 0, Order::Deposit), 10 * S);
    bank.repeat(100, 10, |bank, _| {
        let order = bank.forward(5 * MS, draws.below(64) as usize, Order::Deposit);
        bank.send(draws.below(64) as usize, order, 10 * S);
    });
    let calls = tally(&bank.calls(S));
    assert!(calls[0] >= 970, "{calls:?}");
}

#[test]
fn the_requests_of_a_handler_outlast_its_caller() {
    let mut bank = Bank::new(16, MS, 8).open(3);
    bank.send(1, Order::Wait(2 * S), 10 * S);
    bank.send(0, bank.forward(10 * MS, 1, Order::Deposit), S);
    assert_eq!(tally(&bank.calls(3 * S)), [1, 0, 1]);
    assert_eq!(bank.ask(1, Order::Read, S).unwrap(), 2);
}
