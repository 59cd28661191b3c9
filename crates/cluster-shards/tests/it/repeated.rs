//! What fails again and again backs off, and harms little else.

use cluster_manager::Fate;

use crate::bank::{Bank, Order, tally};
use crate::fleet::{MS, P, S};

fn has_problem(bank: &mut Bank, i: usize, kind: &str) -> bool {
    bank.health(i).diagnose().iter().any(|problem| problem.kind.as_str() == kind)
}

/// A fourth server lives for 2 s of every 8 s. It starts again before the leases of its last life have run out.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_server_in_a_crash_loop_fails_no_request_after_its_first_crashes_whatever_its_names() {
    for has_new_names in [false, true] {
        let mut bank = Bank::new(64, 100 * MS, 64).open(3);
        let mut failed = Vec::new();
        let mut node = 6;
        for _ in 0..6 {
            bank.start(node);
            bank.repeat(20, 2, |bank, n| bank.send(n, Order::Read, S));
            bank.world.crash(node);
            bank.repeat(20, 6, |bank, n| bank.send(n, Order::Read, S));
            failed.push(bank.calls(MS).iter().filter(|call| call.fate().is_some()).count());
            node += usize::from(has_new_names);
        }
        // The third round still has the end of the second one's outage.
        assert!(failed[0] > 0 && failed[3..] == [0; 3], "{failed:?}");
        assert!(has_problem(&mut bank, 0, "shards_crash_loop"));

        bank.start(node);
        bank.world.run_for(3 * P);
        let own = bank.health(node).diagnose();
        assert!(own.iter().any(|problem| problem.text.contains("it has crashed repeatedly")), "{own:?}");
        bank.world.run_for(15 * P);
        assert!(!bank.shards_at(node).is_empty() && !has_problem(&mut bank, 0, "shards_crash_loop"));
    }
}

/// Each second, one key gets an order that fails, and its neighbour five reads. A query takes 100 ms.
fn read_beside(order: fn(u64) -> Order, queries_per_load: u32, seconds: u32) -> (Bank, usize) {
    let mut bank = Bank::new(4, 100 * MS, 64).open(2);
    bank.books().queries_per_load = queries_per_load;
    let poisoned = (1_000..).map(|n| n.to_string()).find(|key| bank.caller.shard_of(key) == 0).unwrap();
    bank.repeat(5, seconds, |bank, n| {
        if n % 5 == 0 {
            let (caller, key) = (bank.caller.clone(), poisoned.clone());
            bank.world.spawn_on(0, async move { drop(caller.ask(key, order(n as u64), S).await.unwrap_err()) });
        }
        bank.send(0, Order::Read, S);
    });
    let [answered, ..] = tally(&bank.calls(S));
    let refusal = bank.world.block_on(bank.caller.ask(&poisoned, order(0), S)).unwrap_err();
    assert!(refusal.is_overloaded() && refusal.fate() == Fate::NotSent, "{refusal}");
    assert!(bank.health(0).to_string().contains("shard 0: a request keeps failing"), "{}", bank.health(0));
    bank.world.block_on(bank.caller.ask(&poisoned, Order::Read, S)).expect("its key's other requests are served");
    (bank, answered)
}

#[test]
fn a_request_that_always_fails_backs_off_and_its_neighbours_are_served() {
    for order in [|_| Order::Fail(0), Order::Fail] {
        let (bank, answered) = read_beside(order, 20, 60);
        // Two failures show it, and one more follows the first pause. Each costs at most the ten reads of a load.
        assert!(answered >= 270 && bank.books().loads.len() == 3, "{answered}, {:?}", bank.books().loads);
    }
}

/// Each holds its shard twice: for the service's 30 s, or for 10 s.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_request_that_always_hangs_or_fails_slowly_backs_off_too() {
    let (_, answered) = read_beside(|_| Order::Wait(3_600 * S), 20, 130);
    assert!(answered >= 5 * 60, "{answered}");
    let (_, answered) = read_beside(|_| Order::FailAfter(10 * S), 1, 60);
    assert!(answered >= 5 * 38, "{answered}");
}
