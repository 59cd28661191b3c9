//! A member earns its share by loading shards and staying up, so a bad release harms little.

use outside_tools::first_of;

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, P, S};

/// Under load, the member is never ready once it has joined, and no request fails.
fn assert_harmless(bank: &mut Bank, i: usize, problem: &str) {
    let cluster = bank.world.cluster(i).clone();
    bank.world.run_until(S, |_| cluster.members().len() > 1).expect("it joins");
    bank.repeat(20, 40, |bank, n| {
        assert!(!bank.health(i).is_ready(), "{}", bank.health(i));
        bank.send(n, Order::Read, S);
    });
    assert_eq!(tally(&bank.calls(S)), [800, 0, 0]);
    assert!(bank.health(i).to_string().contains(problem), "{}", bank.health(i));
    assert_eq!(bank.lost(), 0);
}

#[test]
fn a_release_that_cannot_load_is_never_ready_and_returns_each_shard_with_its_state() {
    for bad in first_of(1, [6..7, 6..9]) {
        let mut bank = Bank::new(64, 100 * MS, 64).open(3);
        bank.books().broken = bad.clone().collect();
        for i in bad.clone() {
            bank.start(i);
        }
        assert_harmless(&mut bank, 6, "wrong password");
        let trials = bank.books().loads.iter().filter(|member| **member == 6).count();
        assert!(trials <= 10, "{trials}");

        bank.books().broken.clear();
        bank.world.run_for(3 * P);
        assert!(bank.health(6).is_ready() && bank.lost() == 0);
        assert!((3..bad.end).all(|i| bank.shards_at(i).len() <= 64 * 5 / 4 / (bad.end - 3)));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_release_with_another_number_of_shards_is_never_ready() {
    let mut bank = Bank::new(64, 10 * MS, 8).open(3);
    bank.count = 128;
    bank.start(6);
    assert_harmless(&mut bank, 6, "give all members the same number");
    assert!((0..6).all(|i| bank.health(i).is_ready()));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn sound_members_take_the_shards_of_those_that_go_beside_a_bad_release() {
    let mut bank = Bank::new(64, 100 * MS, 64).open(3);
    bank.books().broken.insert(6);
    bank.start(6);
    let mut report = bank.shut_down(3, 25 * S);
    bank.world.run_for(P);
    assert!(bank.lost() == 0 && report.try_recv().unwrap().is_clean());
    bank.world.crash(4);
    bank.world.run_for(P + 2 * S);
    for shard in 0..64 {
        bank.ask(shard, Order::Read, S).unwrap();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_member_that_has_served_and_can_no_longer_load_loses_no_state() {
    let mut bank = Bank::new(64, 100 * MS, 64).open(3);
    bank.books().broken.insert(5);
    let mut report = bank.shut_down(3, 12 * S);
    bank.repeat(20, 30, |bank, n| bank.send(n, Order::Read, 2 * S));
    assert_eq!(tally(&bank.calls(2 * S)), [600, 0, 0]);
    assert!(bank.lost() == 0 && report.try_recv().unwrap().is_clean());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_member_that_crashes_again_and_again_gets_few_shards_and_then_none() {
    let mut bank = Bank::new(128, 10 * MS, 64).open(2);
    let mut taken = Vec::new();
    for _ in 0..4 {
        bank.start(5);
        bank.world.run_for(S);
        taken.push(bank.shards_at(5).len());
        bank.world.crash(5);
        bank.world.run_for(P + S);
    }
    assert!(matches!(taken[..], [1..=8, 1..=8, 0, 0]), "{taken:?}");
    bank.start(5);
    bank.world.run_for(10 * P);
    assert!((3..6).all(|i| bank.shards_at(i).len() <= 128 * 5 / 4 / 3));
}

#[test]
fn a_newcomer_gets_no_shards_while_it_says_that_it_is_unhealthy() {
    let mut bank = Bank::new(32, 10 * MS, 8).open(1);
    bank.world.start(4, &[0]);
    let cluster = bank.world.cluster(4).clone();
    bank.world.block_on(cluster.this_node().set_healthy(false));
    bank.serve(4);
    bank.world.run_for(P);
    assert_eq!(bank.shards_at(4), [0; 0]);
    bank.world.block_on(cluster.this_node().set_healthy(true));
    bank.world.run_for(S);
    assert!(bank.health(4).is_ready() && !bank.shards_at(4).is_empty());
}

#[test]
fn members_that_have_nothing_to_load_or_wait_for_voters_are_ready() {
    let mut bank = Bank::new(1, MS, 8).open(3);
    assert!((3..6).all(|i| bank.health(i).is_ready()));

    let mut bank = Bank::new(8, MS, 8);
    bank.world.crash(1);
    bank.world.crash(2);
    bank.start(3);
    bank.world.run_for(2 * S);
    assert!(bank.health(3).is_ready(), "{}", bank.health(3));
}

#[test]
fn a_member_that_cannot_load_leaves_its_share_to_those_that_start_later() {
    let mut bank = Bank::new(32, 10 * MS, 8);
    bank.books().broken.insert(3);
    bank.start(3);
    bank.world.run_for(S);
    bank.start(4);
    bank.world.run_for(P);
    for shard in 0..32 {
        bank.ask(shard, Order::Read, S).unwrap();
    }
}

/// A program may open its store only once it has joined.
#[test]
fn the_wait_for_the_join_does_not_wait_for_a_load() {
    let mut bank = Bank::new(64, 10 * MS, 8).open(3);
    bank.books().broken = [6].into();
    bank.start(6);
    bank.world.run_for(S);
    let cluster = bank.world.cluster(6).clone();
    bank.world.block_on(async { tokio::time::timeout(S, cluster.ready()).await }).expect("it returns").unwrap();
    assert!(!bank.health(6).is_ready());
}
