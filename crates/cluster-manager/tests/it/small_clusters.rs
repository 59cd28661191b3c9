//! Everyday trouble among a few whole nodes: double crashes, twins, last words and broken paths.

use std::time::Duration;

use cluster_manager::{JoinError, KeyEvent, KeyWatch};
use cluster_testkit::{StackConfig, StackWorld};
use cluster_types::State;
use futures_util::FutureExt as _;
use outside_tools::first_of;

const S: Duration = Duration::from_secs(1);

fn joined(nodes: usize) -> StackWorld {
    let config = StackConfig { lifelines: true, ..StackConfig::default() };
    let mut world = StackWorld::new(config, 1);
    world.start_cluster(nodes);
    assert!(world.run_until(30 * S, StackWorld::is_converged).is_some());
    world.run_for(10 * S);
    world
}

fn set(world: &mut StackWorld, node: usize, value: &str) {
    let keys = world.cluster(node).keys();
    world.block_on(async { keys.set("pos", value) }).expect("within the limits");
}

/// What a watch has to report now.
fn drain(watch: &mut KeyWatch) -> Vec<String> {
    let word = |event| match event {
        KeyEvent::Changed(change) if change.departed => "departed".to_owned(),
        KeyEvent::Changed(change) => change.set[0].1.escape_ascii().to_string(),
        _ => "caught up".to_owned(),
    };
    std::iter::from_fn(|| watch.next().now_or_never().flatten()).map(word).collect()
}

#[test]
fn the_survivor_of_three_believes_the_kernels_of_the_other_two() {
    let mut world = joined(3);
    world.crash(0);
    world.crash(1);
    world.run_for(S / 2);
    assert_eq!([world.state(2, 0), world.state(2, 1)], [Some(State::Failed); 2]);
    assert!(!crate::clocks::health(&mut world, 2).isolated);
}

#[test]
fn a_process_that_has_lost_its_name_stays_out_when_the_name_is_free() {
    let mut world = joined(2);
    world.start_replacement(2, 1, &[0]);
    world.run_for(5 * S);
    world.leave(1);
    world.run_for(60 * S);
    assert_eq!(world.state(0, 1), Some(State::Left));

    let seed = world.cluster(0).clone();
    let twin = world.cluster(2).clone();
    assert!(matches!(world.block_on(twin.ready()), Err(JoinError::NameTaken { .. })));
    assert!(matches!(world.block_on(twin.join([seed.local_addr()])), Err(JoinError::ShuttingDown)));
    let refusal = world.block_on(seed.join([twin.local_addr()])).expect_err("it lets nobody in");
    assert!(refusal.to_string().contains("has lost its name"), "{refusal}");
    assert_eq!(world.state(0, 1), Some(State::Left));
}

/// The watches are read only after the departure. Among 24 nodes, not all have a link to the writer.
#[test]
fn the_last_value_comes_before_the_departure() {
    for (nodes, earlier_writes, is_path_broken) in [(2, 0, false), (3, 5, false), (5, 5, true), (24, 5, false)] {
        let mut world = joined(nodes);
        let mut watches = Vec::from_iter((1..nodes).map(|node| world.cluster(node).keys().watch("")));
        for value in 0..earlier_writes {
            set(&mut world, 0, &value.to_string());
            world.run_for(S / 50);
        }
        if is_path_broken {
            world.partition(&[0], &[nodes - 1]);
        }
        set(&mut world, 0, "eof");
        let writer = world.cluster(0).clone();
        world.block_on(writer.shutdown(5 * S));
        let mut late = world.cluster(1).keys().watch("");
        world.run_for(2 * S);
        for watch in &mut watches {
            assert_eq!(drain(watch), ["eof", "departed", "caught up"], "{nodes} nodes");
        }
        assert_eq!(drain(&mut late), ["caught up"], "{nodes} nodes");
    }
}

#[test]
fn keys_go_round_a_broken_path_within_a_second() {
    for (nodes, ends) in first_of(1, [(3, [1, 2]), (5, [0, 1]), (5, [3, 4]), (10, [8, 9])]) {
        // At first the link seems to be up. Then one end closes it, and then the other.
        for broken_for in [0, 4, 12, 40] {
            let mut world = joined(nodes);
            (0..nodes).for_each(|node| set(&mut world, node, "first"));
            world.run_for(2 * S);
            world.partition(&ends[..1], &ends[1..]);
            world.run_for(broken_for * S);
            for value in ["second", "third"] {
                (0..nodes).for_each(|node| set(&mut world, node, value));
                world.run_for(S);
                for reader in 0..nodes {
                    let held = world.cluster(reader).keys().scan("");
                    let current = held.iter().filter(|entry| entry.value == value).count();
                    assert_eq!(current, nodes, "{value} at {reader}, with {ends:?} apart for {broken_for} s");
                }
            }
        }
    }
}

#[test]
fn a_watch_on_an_isolated_node_catches_up_only_when_the_keys_are_back() {
    let mut world = joined(3);
    set(&mut world, 0, "a");
    set(&mut world, 1, "b");
    world.run_for(S);
    world.partition(&[2], &[0, 1]);
    world.run_for(60 * S);
    let mut watch = world.cluster(2).keys().watch("");
    world.run_for(S);
    assert_eq!(drain(&mut watch), [""; 0]);

    world.heal();
    let caught_up = async { while watch.next().await != Some(KeyEvent::CaughtUp) {} };
    world.block_on(async { tokio::time::timeout(20 * S, caught_up).await }).expect("it catches up");
    assert_eq!(world.cluster(2).keys().scan("").len(), 2);
}
