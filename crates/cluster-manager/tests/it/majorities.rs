//! Without a roster, whole nodes that expect the size of their cluster: schedules in which both sides of a partition
//! once counted a majority.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::ClusterConfig;
use cluster_manager::config::Readiness;
use cluster_testkit::{StackConfig, StackWorld};

use crate::clocks::health;

const S: Duration = Duration::from_secs(1);

fn expecting(nodes: usize, expect: Option<usize>) -> StackWorld {
    let configure = move |config: &mut ClusterConfig| (config.expect, config.readiness) = (expect, Readiness::Majority);
    let mut world = StackWorld::new(StackConfig { configure: Some(Arc::new(configure)), ..StackConfig::default() }, 1);
    world.start_cluster(nodes);
    assert_eq!(ever_good(&mut world, 15 * S), Vec::from_iter(0..nodes));
    world
}

fn is_good(world: &mut StackWorld, i: usize) -> bool {
    let cluster = world.cluster(i).clone();
    world.block_on(async move { cluster.standing().is_good() })
}

/// The nodes that are in good standing at some time within `span`.
fn ever_good(world: &mut StackWorld, span: Duration) -> Vec<usize> {
    let mut good = std::collections::BTreeSet::new();
    for _ in 0..span.as_millis() / 250 {
        world.run_for(S / 4);
        good.extend(world.running().into_iter().filter(|i| is_good(world, *i)));
    }
    good.into_iter().collect()
}

fn ready(world: &mut StackWorld) -> Vec<usize> {
    world.running().into_iter().filter(|i| health(world, *i).is_ready()).collect()
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_restart_on_the_smaller_side_makes_no_majority() {
    for expect in [Some(5), None] {
        let mut world = expecting(5, expect);
        world.partition(&[0, 1, 2], &[3, 4]);
        world.run_for(15 * S);
        world.crash(4);
        world.start(4, &[0, 1, 2, 3]);
        assert_eq!(ever_good(&mut world, 30 * S), [0, 1, 2], "expecting {expect:?}");
        assert_eq!(ready(&mut world), [0, 1, 2], "expecting {expect:?}");
        world.heal();
        world.run_for(30 * S);
        assert_eq!(ever_good(&mut world, S), [0, 1, 2, 3, 4], "healed, expecting {expect:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn newcomers_on_the_smaller_side_make_no_majority() {
    // They come before the cut is noticed, or after the verdicts.
    for after in [S / 4, 15 * S] {
        let mut world = expecting(3, Some(3));
        world.partition(&[0, 1], &[2, 3, 4]);
        world.run_for(after);
        world.start(3, &[2]);
        world.start(4, &[2]);
        ever_good(&mut world, 5 * S);
        assert_eq!(ever_good(&mut world, 50 * S), [0, 1], "after {after:?}");
        assert_eq!(ready(&mut world), [0, 1], "after {after:?}");
        world.heal();
        world.run_for(40 * S);
        assert_eq!(ever_good(&mut world, S), [0, 1, 2, 3, 4], "healed, after {after:?}");
    }
}

#[test]
fn a_node_that_shuts_down_is_not_good_once_the_others_know() {
    let mut world = expecting(3, Some(3));
    let leaving = world.cluster(2).clone();
    world.leave(2);
    let has_left = |world: &StackWorld| world.state(0, 2) == Some(cluster_types::State::Left);
    assert!(world.run_until(S, has_left).is_some());
    assert!(!world.block_on(async move { leaving.standing().is_good() }));
    assert!(is_good(&mut world, 0));
}

#[test]
fn members_that_change_sides_leave_one_majority() {
    let mut world = expecting(5, Some(5));
    world.partition(&[0, 1, 2], &[3, 4]);
    world.run_for(15 * S);
    world.heal();
    world.partition(&[0, 1], &[2, 3, 4]);
    world.run_for(30 * S);
    assert_eq!(ever_good(&mut world, 20 * S), [2, 3, 4]);
    assert_eq!(ready(&mut world), [2, 3, 4]);
}

#[test]
fn time_makes_no_majority() {
    let configure = |config: &mut ClusterConfig| {
        (config.swim.reap_after, config.readiness) = (64 * S, Readiness::Majority);
    };
    let mut world = StackWorld::new(StackConfig { configure: Some(Arc::new(configure)), ..StackConfig::default() }, 1);
    world.start_cluster(5);
    ever_good(&mut world, 15 * S);
    world.partition(&[0, 1, 2], &[3, 4]);
    world.run_for(90 * S);
    assert_eq!(world.state(3, 0), None, "it is reaped");
    assert_eq!(ever_good(&mut world, 15 * S), [0, 1, 2]);
    assert_eq!(ready(&mut world), [0, 1, 2]);
}
