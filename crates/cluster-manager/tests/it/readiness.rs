//! Which whole nodes are ready when members fall silent, under each policy.

use std::time::Duration;

use cluster_manager::config::Readiness;
use cluster_testkit::{StackConfig, StackWorld};
use cluster_types::State;

use crate::clocks::health;

fn joined(nodes: usize) -> StackWorld {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    (0..nodes).for_each(|i| world.start(i, if i == 0 { &[] } else { &[0] }));
    assert!(world.run_until(Duration::from_secs(30), StackWorld::is_converged).is_some());
    world.run_for(Duration::from_secs(15));
    world
}

/// Whether a node is ready under `any`, `majority` and `always`.
fn ready(world: &mut StackWorld, i: usize) -> [bool; 3] {
    let mut health = health(world, i);
    [Readiness::Any, Readiness::Majority, Readiness::Always].map(|policy| {
        health.readiness = policy;
        health.is_ready()
    })
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn each_side_of_a_partition_is_as_ready_as_its_policy_says() {
    for (small, large, on_small, on_large) in [
        (1, 1, [true, false, true], [true, false, true]),
        (1, 2, [false, false, true], [true; 3]),
        (2, 2, [true, false, true], [true, false, true]),
        (2, 3, [true, false, true], [true; 3]),
    ] {
        let mut world = joined(small + large);
        world.partition(&Vec::from_iter(0..small), &Vec::from_iter(small..small + large));
        world.run_for(Duration::from_secs(60));
        assert_eq!((ready(&mut world, 0), ready(&mut world, small)), (on_small, on_large), "{small} and {large}");
        world.heal();
        world.run_for(Duration::from_secs(15));
        assert_eq!([ready(&mut world, 0), ready(&mut world, small)], [[true; 3]; 2], "{small} and {large}, healed");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_whole_node_that_is_deaf_is_unready_in_five_seconds_and_declared_soon_after_p() {
    for nodes in [5, 16] {
        let mut world = joined(nodes);
        world.cut_one_way(&Vec::from_iter(1..nodes), &[0]);
        world.run_for(Duration::from_secs(5));
        let deaf = health(&mut world, 0);
        assert!(deaf.isolated && !deaf.is_ready(), "{deaf}");
        world.run_for(Duration::from_millis(4_300));
        assert!((1..nodes).all(|i| world.state(i, 0) == Some(State::Failed)), "{nodes} nodes");
    }
}
