//! The rounds of one join, stepped by hand.

use super::*;
use std::time::Duration;

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn join(retry: bool) -> (Join, [SocketAddr; 2]) {
    let addrs = ["10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap()];
    let seeds = addrs.map(JoinSeed::Addr);
    (Join::new(seeds.to_vec(), retry, at(0), cluster_types::Seed::new(1)), addrs)
}

fn failed(reason: &str) -> Result<NodeId, SeedFailure> {
    Err(reason.into())
}

fn sorted(mut places: Vec<SocketAddr>) -> Vec<SocketAddr> {
    places.sort_unstable();
    places
}

#[test]
fn one_seed_of_several_is_enough_and_nobody_waits_for_the_dead_ones() {
    let (mut join, [dead, alive]) = join(true);
    assert_eq!(sorted(join.begin_round(at(0)).0), [dead, alive]);
    assert!(join.begin_round(at(0)).0.is_empty(), "a round is in progress");
    let node: NodeId = "a".parse().unwrap();
    assert_eq!(join.handle_dialled(alive, &Ok(node.clone())), Some(node.clone()));
    assert_eq!(join.step(at(4)), JoinStep::Wait);
    join.handle_asked(&node, &Ok(()));
    let JoinStep::Done(report) = join.step(at(5)) else { panic!("not done") };
    assert_eq!(report.joined(), 1);
    assert_eq!(report.seeds[0], (dead.to_string(), SeedOutcome::Unsettled));
}

#[test]
fn all_seeds_unreachable_names_each_and_tries_again_from_100_ms_to_2_s() {
    let (mut join, [a, b]) = join(true);
    let mut now = at(0);
    let mut waits = Vec::new();
    for _ in 0..8 {
        assert_eq!(join.begin_round(now).0.len(), 2);
        join.handle_dialled(a, &failed("no answer"));
        join.handle_dialled(b, &failed("refused"));
        let JoinStep::RoundFailed(report) = join.step(now) else { panic!("not failed") };
        assert_eq!(report.seeds.len(), 2);
        let next = join.next_round().unwrap();
        waits.push(next.since(now).as_millis());
        now = next;
    }
    assert!((50..=100).contains(&waits[0]), "{waits:?}");
    assert!(waits[5..].iter().all(|w| (1_000..=2_000).contains(w)), "{waits:?}");
}

#[test]
fn without_retry_the_first_round_is_the_last() {
    let (mut join, [a, b]) = join(false);
    join.begin_round(at(0));
    join.handle_dialled(a, &failed("no answer"));
    let node: NodeId = "b".parse().unwrap();
    join.handle_dialled(b, &Ok(node.clone()));
    join.handle_asked(&node, &Err("not now".into()));
    let JoinStep::Done(report) = join.step(at(1)) else { panic!("not done") };
    assert_eq!(report.joined(), 0);
}

#[test]
fn a_name_is_looked_up_in_each_round_and_may_be_in_several_places() {
    let seed: JoinSeed = "db:7000".parse().unwrap();
    let mut join = Join::new(vec![seed.clone(), seed], true, at(0), cluster_types::Seed::new(1));
    assert_eq!(join.begin_round(at(0)), (vec![], vec!["db:7000".to_owned()]), "given twice, asked once");
    assert_eq!(join.step(at(1)), JoinStep::Wait);
    assert!(join.handle_resolved("other:1", failed_lookup()).is_empty());
    assert!(join.handle_resolved("db:7000", failed_lookup()).is_empty());
    let JoinStep::RoundFailed(report) = join.step(at(2)) else { panic!("not failed") };
    let reason = "the name cannot be resolved: no such host".to_owned();
    let why = SeedOutcome::Failed(SeedFailure { failure: JoinFailure::UnknownName, reason });
    assert_eq!(report.seeds, [("db:7000".to_owned(), why)]);

    let again = join.next_round().unwrap();
    assert_eq!(join.begin_round(again).1, ["db:7000"]);
    assert!(join.handle_resolved("db:7000", Ok(vec![])).is_empty());
    let JoinStep::RoundFailed(report) = join.step(again) else { panic!("not failed") };
    assert!(matches!(&report.seeds[0].1, SeedOutcome::Failed(why) if why.reason.ends_with("it has no address")));

    let again = join.next_round().unwrap();
    join.begin_round(again);
    let [dead, alive] = ["10.0.0.1:7000", "10.0.0.2:7000"].map(|addr| addr.parse::<SocketAddr>().unwrap());
    let dials = join.handle_resolved("db:7000", Ok(vec![dead, alive, dead]));
    assert_eq!(sorted(dials), [dead, alive], "said twice, dialled once");
    assert!(join.handle_resolved("db:7000", Ok(vec![dead])).is_empty(), "a second answer is none");
    join.handle_dialled(dead, &failed("no answer"));
    let node: NodeId = "b".parse().unwrap();
    assert_eq!(join.handle_dialled(alive, &Ok(node.clone())), Some(node.clone()));
    join.handle_asked(&node, &Ok(()));
    let JoinStep::Done(report) = join.step(again) else { panic!("not done") };
    assert_eq!(report.seeds[0], ("db:7000 (10.0.0.1:7000)".to_owned(), SeedOutcome::Failed("no answer".into())));
    assert_eq!(report.seeds[1], ("db:7000 (10.0.0.2:7000)".to_owned(), SeedOutcome::Joined(node)));
}

#[test]
fn seeds_and_addresses_over_the_limit_are_counted() {
    let addr = |n: usize| SocketAddr::from(([10, 0, (n / 250) as u8, 1], 1_000 + n as u16));
    let seed: JoinSeed = "db:7000".parse().unwrap();
    let mut join = Join::new(vec![seed.clone()], true, at(0), cluster_types::Seed::new(1));
    join.begin_round(at(0));
    let dials = join.handle_resolved("db:7000", Ok((0..ADDRESSES_MAX + 3).map(addr).collect()));
    assert_eq!((dials.len(), join.take_left_out(), join.take_left_out()), (ADDRESSES_MAX, 3, 0));
    join.add((0..SEEDS_MAX - 1).map(|n| JoinSeed::Addr(addr(n))).collect());
    assert_eq!(join.take_left_out(), 0, "there is room for these");
    join.add(vec![seed, JoinSeed::Addr(addr(0)), JoinSeed::Addr(addr(SEEDS_MAX)), JoinSeed::Addr(addr(SEEDS_MAX + 1))]);
    assert_eq!(join.take_left_out(), 2, "those that it has need no room");
}

/// A hundred nodes with the same list must not all begin with the same seed, and none may skip a seed.
#[test]
fn each_node_has_an_order_of_its_own() {
    let addrs: Vec<SocketAddr> = (1..=20).map(|n| SocketAddr::from(([10, 0, 0, n], 7))).collect();
    let order = |seed| {
        let seeds = addrs.iter().copied().map(JoinSeed::Addr).collect();
        Join::new(seeds, true, at(0), cluster_types::Seed::new(seed)).begin_round(at(0)).0
    };
    assert_ne!(order(1), order(2));
    assert_eq!(sorted(order(1)), addrs);
}

fn failed_lookup() -> Result<Vec<SocketAddr>, String> {
    Err("no such host".into())
}
