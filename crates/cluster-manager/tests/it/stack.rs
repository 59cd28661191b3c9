//! Membership at L1: complete nodes with real QUIC over the simulated network.

use std::time::Duration;

use cluster_testkit::{StackConfig, StackWorld};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// A cluster whose nodes have met.
fn met(n: usize, seed: u64) -> StackWorld {
    let mut world = StackWorld::new(StackConfig::default(), seed);
    world.start_cluster(n);
    let took = world.run_until(secs(30), StackWorld::is_converged);
    assert!(took.is_some(), "{n} nodes did not meet (seed {seed})");
    world.run_for(secs(5));
    world
}

#[test]
fn a_cluster_meets_loses_one_and_forgives_a_pause() {
    let mut world = met(5, 1);
    world.pause(2);
    world.run_for(secs(5));
    world.resume(2);
    world.run_for(secs(10));
    assert_eq!(world.count("failed"), 0);
    world.crash(4);
    let at = world.now();
    world.run_for(secs(20));
    let declared: Vec<_> = world.reports().into_iter().filter(|r| r.kind.as_str() == "failed").collect();
    assert_eq!(declared.len(), 4);
    for reported in declared {
        let took = reported.at.since(at);
        assert!(took > secs(5) && took < secs(7), "{took:?}");
    }
}

/// With the default settings, connections are checked every 30 s and closed after 60 s without use. Control links stay
/// open.
#[test]
fn idle_data_connections_are_closed_after_a_minute_and_control_links_stay() {
    use cluster_pool::transport::LinkClass::{Control, Data};
    let mut world = met(3, 4);
    world.transfer(0, 1, 10_000);
    world.run_for(secs(1));
    let links = |world: &StackWorld, class| [0, 1, 2].map(|i| world.cluster(i).links().of_class(class).len());
    assert_eq!(links(&world, Data), [1, 1, 0]);
    world.run_for(secs(58));
    assert_eq!(links(&world, Data), [1, 1, 0], "59 s after its use");
    world.run_for(secs(32));
    assert_eq!((links(&world, Data), links(&world, Control)), ([0; 3], [2; 3]));
    world.transfer(0, 1, 10_000);
    world.run_for(secs(1));
    assert_eq!(world.stop_all(), Vec::<String>::new(), "and it comes back when it is needed");
}

/// If the address of the node that dialled a link changes, the other side follows it. If the address of the dialled
/// node changes, it still receives and answers at the address to which it is bound.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn links_outlive_an_address_that_others_see_change() {
    let mut world = StackWorld::new(StackConfig::default(), 8);
    world.start_cluster(2);
    world.run_for(secs(5));
    for node in [0, 1, 0, 1] {
        world.transfer(0, 1, 10_000);
        world.transfer(1, 0, 10_000);
        world.rebind(node);
        world.run_for(secs(10));
    }
    assert_eq!((world.count("link_down"), world.count("failed")), (0, 0));
    assert_eq!(world.stop_all(), Vec::<String>::new());
}

#[test]
fn a_name_is_resolved_again_each_round_until_a_node_answers() {
    let mut world = StackWorld::new(StackConfig::default(), 6);
    world.start(0, &[]);
    world.start_through(1, "db:7000");
    world.run_for(secs(3));
    assert!(world.count("join_failed") >= 3, "nobody knows the name");
    // At first the name stands for a node that does not exist, then for an existing one as well.
    world.set_name("db:7000", &[900]);
    world.run_for(secs(6));
    assert!(!world.is_converged());
    world.set_name("db:7000", &[900, 0]);
    let took = world.run_until(secs(12), StackWorld::is_converged);
    assert!(took.is_some(), "it looks up the name again");
}

/// The other nodes are gone for good, and their name now stands for a new cluster at another address.
#[test]
fn a_node_that_lost_all_peers_rejoins_by_resolving_its_seed_name_again() {
    let mut world = StackWorld::new(StackConfig::default(), 7);
    world.set_name("db:7000", &[0]);
    world.start(0, &[]);
    world.start_through(1, "db:7000");
    world.run_for(secs(5));
    assert!(world.is_converged());
    world.crash(0);
    world.run_for(secs(60));
    assert_eq!(world.count("failed"), 1);
    let failed_rounds = world.count("join_failed");
    assert!((3..=6).contains(&failed_rounds), "it looks every ten seconds, not more: {failed_rounds}");
    world.start(2, &[]);
    world.set_name("db:7000", &[2]);
    let took = world.run_until(secs(25), StackWorld::is_converged);
    assert!(took.is_some(), "it looks where it once joined");
    let rounds = world.count("join_failed");
    world.run_for(secs(60));
    assert_eq!(world.count("join_failed"), rounds, "it has found a peer and stops looking");
}

/// Losses while a node heard nothing do not delay what is sent once it hears again, even if its links have had such
/// losses before.
#[test]
fn a_deaf_node_recovers_promptly_when_its_paths_heal() {
    let mut world = met(5, 34);
    for deaf_for in [secs(6), secs(10), secs(20), secs(25)] {
        world.run_for(secs(5));
        world.cut_one_way(&[0, 1, 2, 4], &[3]);
        world.run_for(deaf_for);
        assert!(!world.is_converged(), "it suspects all");
        world.heal();
        let took = world.run_until(secs(30), StackWorld::is_converged).expect("all are alive");
        assert!(took <= secs(2), "deaf for {deaf_for:?}, alive for all {took:?} after it");
    }
}

/// A join takes about six round trips, here of 2 to 4 ms. Any timer of gossip would add 100 ms.
#[test]
fn five_nodes_meet_without_waiting_for_a_timer() {
    for seed in 0..8 {
        let mut world = StackWorld::new(StackConfig::default(), seed);
        world.start_cluster(5);
        let took = world.run_until(secs(30), StackWorld::is_converged).expect("they meet");
        assert!(took <= Duration::from_millis(50), "{took:?} with seed {seed}");
    }
}

/// In a second a node probes once and is probed once. It wakes for its turn, the ack, the ping, QUIC's acknowledgements
/// of those, and its upkeep. It sends three packets of under 80 B, and 20 B to compare views.
#[test]
fn a_node_at_rest_wakes_and_sends_little() {
    let mut world = met(5, 1);
    let counts = |world: &StackWorld| [(0..5).map(|i| world.wakeups(i)).sum(), world.packets().sent_bytes];
    let before = counts(&world);
    world.run_for(secs(60));
    let [wakeups, bytes] = [0, 1].map(|i| (counts(&world)[i] - before[i]) as f64 / 5.0 / 60.0);
    assert!((2.0..=6.0).contains(&wakeups) && bytes <= 260.0, "{wakeups} wake-ups and {bytes} B a second");
}
