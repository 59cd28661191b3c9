//! Saved state moves along however planned moves overlap, and a shutdown that drops any says so.

use cluster_testkit::StoreFault;
use outside_tools::first_of;

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, P, S};

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn state_moves_along_when_shutdowns_overlap() {
    for apart in [10 * MS, 70 * MS] {
        let mut bank = Bank::new(128, 10 * MS, 64).open(6);
        bank.books().save_takes = 50 * MS;
        let mut reports = Vec::new();
        for i in 3..7 {
            reports.push(bank.shut_down(i, 25 * S));
            bank.world.run_for(apart);
        }
        bank.world.run_for(P);
        assert_eq!(bank.lost(), 0);
        assert!(reports.iter_mut().all(|report| report.try_recv().unwrap().is_clean()));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn state_moves_along_when_joins_overlap() {
    for (save_takes, apart) in first_of(1, [(50 * MS, 50 * MS), (S, 500 * MS)]) {
        let mut bank = Bank::new(128, 10 * MS, 64).open(2);
        bank.books().save_takes = save_takes;
        for i in 5..9 {
            bank.start(i);
            bank.world.run_for(apart);
        }
        bank.world.run_for(3 * P);
        assert_eq!(bank.lost(), 0);
        assert!((3..9).all(|i| bank.shards_at(i).len() <= 128 * 5 / 4 / 6), "{:?}", bank.health(0).shards);
    }
}

#[test]
fn the_successor_goes_before_a_member_that_stands_in() {
    let mut bank = Bank::new(64, 10 * MS, 64).open(4);
    for shard in bank.shards_at(3) {
        bank.send(shard, Order::Wait(S), S / 2);
    }
    bank.world.run_for(2 * S);
    // After a timeout, the next request makes another member ask for the lease.
    assert_eq!(bank.lost(), 0);
    bank.shut_down(3, 25 * S);
    bank.world.run_for(P);
    assert_eq!(bank.lost(), 0);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_shutdown_that_runs_short_of_time_moves_the_rest_at_once() {
    let mut bank = Bank::new(128, 10 * MS, 64).open(2);
    bank.books().save_takes = 2 * S;
    let mut report = bank.shut_down(3, 12 * S);
    bank.world.run_for(13 * S);
    assert_eq!(bank.lost(), 0);
    assert!(report.try_recv().unwrap().is_clean());
}

#[test]
fn a_shutdown_that_drops_state_is_not_clean() {
    for (servers, save_takes) in [(2, 4 * S), (1, MS)] {
        let mut bank = Bank::new(128, 10 * MS, 64).open(servers);
        bank.books().save_takes = save_takes;
        let mut report = bank.shut_down(3, 12 * S);
        bank.world.run_for(13 * S);
        bank.start(3 + servers);
        let error = report.try_recv().unwrap().into_result().unwrap_err().to_string();
        let lost = bank.lost();
        assert!(error.contains(&format!("the state of {lost} shards")), "{lost}: {error}");
    }
}

#[test]
fn stopping_comes_before_save() {
    let mut bank = Bank::new(32, 10 * MS, 8).open(1);
    bank.books().save_awaits_stopping = true;
    bank.start(4);
    bank.repeat(32, 5, |bank, n| bank.send(n, Order::Read, S));
    assert_eq!(tally(&bank.calls(S)), [160, 0, 0]);
    assert!(bank.lost() == 0 && !bank.shards_at(4).is_empty());
}

#[test]
fn state_outlasts_a_short_outage_of_the_store_in_its_move() {
    let mut bank = Bank::new(32, 10 * MS, 8).open(2);
    bank.store.set_fault(Some(StoreFault::Down));
    bank.start(5);
    bank.world.run_for(3 * S / 2);
    bank.store.set_fault(None);
    assert!(bank.books().loads.len() > 3);
    assert_eq!(bank.lost(), 0);
}

#[test]
fn state_that_no_member_can_load_is_dropped_in_the_end() {
    let mut bank = Bank::new(1, 10 * MS, 8).open(3);
    // Each member gets the shard once, so that none is on trial.
    for owner in 3..6 {
        for (i, server) in &bank.servers {
            server.set_weight(if *i == owner { u32::MAX } else { 1 });
        }
        bank.world.run_for(S);
    }
    bank.books().passed_fails_after = Some(7 * S);
    bank.servers[&5].set_weight(0);
    bank.world.run_for(S);
    assert_eq!(bank.lost(), 1);
}
