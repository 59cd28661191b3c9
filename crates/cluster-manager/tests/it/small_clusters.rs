//! Everyday trouble among a few whole nodes: double crashes, twins, last words and broken paths.

use std::time::Duration;

use cluster_manager::keys::KeyWatch;
use cluster_manager::{Channel, JoinError, KeyEvent, request_fn};
use cluster_testkit::net::LinkModel;
use cluster_testkit::scenario::PathFault;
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
#[cfg_attr(not(long_tests), ignore = "long")]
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

fn problem(world: &mut StackWorld, node: usize, kind: &str) -> Option<String> {
    let problems = crate::clocks::health(world, node).diagnose();
    problems.into_iter().find(|problem| problem.kind.as_str() == kind).map(|problem| problem.text)
}

/// All machines but the first lose power.
fn survivor_of(nodes: usize) -> StackWorld {
    let mut world = joined(nodes);
    world.partition(&[0], &Vec::from_iter(1..nodes));
    (1..nodes).for_each(|node| world.crash(node));
    world.run_for(60 * S);
    assert!(crate::clocks::health(&mut world, 0).isolated);
    world
}

#[test]
fn a_loss_that_was_made_good_isolates_nobody_later_but_a_new_one_does() {
    for (nodes, ends) in [(2, StackWorld::leave as fn(&mut _, _)), (2, StackWorld::crash), (3, StackWorld::leave)] {
        let mut world = survivor_of(nodes);
        world.start(nodes, &[0]);
        world.run_for(30 * S);
        ends(&mut world, nodes);
        world.run_for(30 * S);
        let mut watch = world.cluster(0).keys().watch("");
        world.run_for(S);
        assert_eq!(drain(&mut watch), ["caught up"], "{nodes} nodes");
        assert!(!crate::clocks::health(&mut world, 0).isolated);

        world.start(nodes + 1, &[0]);
        world.run_for(30 * S);
        world.partition(&[0], &[nodes + 1]);
        world.run_for(60 * S);
        assert!(crate::clocks::health(&mut world, 0).isolated);
    }
}

#[test]
fn the_last_of_a_minority_is_isolated() {
    let mut world = joined(5);
    world.partition(&[0, 1], &[2, 3, 4]);
    world.run_for(60 * S);
    world.leave(1);
    world.run_for(10 * S);
    assert!(crate::clocks::health(&mut world, 0).isolated);
}

#[test]
fn health_says_why_a_watch_of_the_survivor_of_a_pair_waits_and_what_ends_that() {
    let mut world = survivor_of(2);
    assert_eq!(problem(&mut world, 0, "keys_awaited"), None);
    let mut watch = world.cluster(0).keys().watch("");
    world.run_for(S);
    assert_eq!(drain(&mut watch), [""; 0]);
    assert!(problem(&mut world, 0, "keys_awaited").unwrap().contains("`cluster forget`"));

    let (survivor, lost) = (world.cluster(0).clone(), world.name(1).clone());
    world.block_on(survivor.membership().forget(&lost)).unwrap();
    world.run_for(S);
    assert_eq!((drain(&mut watch), problem(&mut world, 0, "keys_awaited")), (vec!["caught up".into()], None));
}

/// The predecessor has written a key and waits for it to spread, or has left and waits for a stalled member.
#[test]
fn a_successor_is_let_in_while_its_predecessor_shuts_down() {
    for (nodes, has_written, after, seeds) in [
        (3, true, S / 5, &[0][..]),
        (3, false, S / 5, &[1, 0]),
        (3, true, S / 100, &[1, 0]),
        (3, false, 2 * S, &[1, 0]),
    ] {
        let mut world = joined(nodes);
        let former = world.cluster(1).clone();
        world.pause(2);
        if has_written {
            set(&mut world, 1, "last");
        }
        world.spawn_on(1, async move { drop(former.shutdown(20 * S).await) });
        world.run_for(after);
        world.start_replacement(nodes, 1, seeds);
        world.run_for(4 * S);
        world.resume(2);
        world.run_for(10 * S);
        let successor = world.cluster(nodes).clone();
        world.block_on(async { tokio::time::timeout(S, successor.ready()).await }).expect("it has joined").unwrap();
        let known = world.cluster(0).member(successor.node().as_str()).unwrap();
        assert_eq!((known.state, known.addr), (State::Alive, successor.local_addr()));
    }
}

/// Probes are short, and a handshake takes packets of 1,200 B.
#[test]
fn health_names_a_path_that_carries_probes_and_no_data() {
    for has_link in [false, true] {
        let mut world = joined(3);
        let [a, b] = [0, 1].map(|node| world.cluster(node).clone());
        b.router().on_request(Channel(100), request_fn(|_, body| async { Ok(body) })).unwrap();
        let ask = |world: &mut StackWorld| world.block_on(a.request(b.node(), Channel(100), vec![0; 5_000], S)).is_ok();
        assert!(!has_link || ask(&mut world));
        world.fault(1, &[0, 1], &[0, 1], &PathFault::Like(LinkModel { mtu: 1_000, ..LinkModel::lan() }));
        for _ in 0..25 {
            assert!(!ask(&mut world));
            world.run_for(S / 10);
        }
        assert_eq!(world.state(0, 1), Some(State::Alive));
        let said = problem(&mut world, 0, "data_link_down");
        let said = said.unwrap_or_else(|| panic!("{}", world.block_on(a.explain(b.node())).unwrap()));
        assert!(said.starts_with(b.node().as_str()) && said.contains("`[links] tcp"), "{said}");

        world.heal();
        world.run_for(60 * S);
        assert!(ask(&mut world) && problem(&mut world, 0, "data_link_down").is_none());
    }
}
