//! Loads that share a store.

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, P, S};

/// 320 loads of ten queries of 100 ms, eight at a time, are 40 s of work.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn loads_that_share_a_store_end_in_the_time_of_their_work_and_first_those_with_callers() {
    let mut bank = Bank::new(320, 100 * MS, 8);
    bank.books().queries_per_load = 10;
    let check = |bank: &mut Bank| {
        bank.world.run_for(2 * S);
        for shard in (19..320).step_by(20) {
            bank.send(shard, Order::Read, 15 * S);
        }
        assert_eq!(tally(&bank.calls(46 * S)), [16, 0, 0]);
        assert_eq!(bank.unowned(), 0);
        let loads = std::mem::take(&mut bank.books().loads).len();
        assert!(loads <= 350, "{loads}");
    };
    for i in 3..9 {
        bank.start(i);
    }
    check(&mut bank);
    bank.world.partition(&[0, 1, 2], &[3, 4, 5, 6, 7, 8]);
    bank.world.run_for(8 * S);
    bank.world.heal();
    check(&mut bank);
}

/// A load takes 5 s alone, so no more than five may run at a time.
#[test]
fn fewer_loads_run_after_they_have_timed_out() {
    let mut bank = Bank::new(32, 100 * MS, 1);
    bank.books().queries_per_load = 50;
    bank.start(3);
    bank.start(4);
    bank.world.run_for(2 * 32 * 5 * S);
    assert_eq!(bank.unowned(), 0);
}

#[test]
fn loads_that_do_not_slow_each_other_run_in_parallel() {
    let mut bank = Bank::new(200, S, 100);
    bank.start(3);
    // The pool has ten connections.
    bank.world.run_for(25 * S);
    assert_eq!(bank.unowned(), 0);
}

#[test]
fn loads_that_hang_hold_up_no_others() {
    let mut bank = Bank::new(32, 10 * MS, 8);
    bank.books().hanging = (0..32).filter(|shard| shard % 10 < 3).collect();
    bank.start(3);
    bank.world.run_for(2 * P);
    assert_eq!(bank.unowned(), 11);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_shard_is_given_up_only_when_its_load_can_begin() {
    let mut bank = Bank::new(96, 200 * MS, 1).open(1);
    bank.start(4);
    bank.repeat(48, 20, |bank, n| bank.send(n, Order::Read, 3 * S));
    assert_eq!(tally(&bank.calls(3 * S)), [960, 0, 0]);
    assert!(bank.shards_at(3).len() <= 60);
}

/// A load takes 2 s alone, and the service gives it 5 s.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn fewer_loads_run_after_the_store_has_timed_them_out() {
    let mut bank = Bank::new(32, 100 * MS, 1);
    bank.books().queries_per_load = 20;
    bank.books().load_timeout = Some(5 * S);
    bank.start(3);
    bank.world.run_for(2 * 32 * 2 * S);
    assert_eq!(bank.unowned(), 0);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_first_server_of_a_cold_start_leaves_unasked_shards_to_those_that_are_arriving() {
    let mut bank = Bank::new(256, 100 * MS, 64);
    for i in 3..11 {
        bank.start(i);
        bank.send(i, Order::Read, 2 * S);
        bank.world.run_for(S / 2);
    }
    assert_eq!(tally(&bank.calls(2 * P)), [8, 0, 0], "a shard that is asked for does not wait");
    assert_eq!(bank.unowned(), 0);
    let loads = bank.books().loads.clone();
    let of_first = loads.iter().filter(|member| **member == 3).count();
    assert!(of_first <= 2 * 256 / 8 && loads.len() <= 256 * 5 / 4, "{of_first} of {}", loads.len());
}
