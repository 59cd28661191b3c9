//! Nodes that start with a clock that is days off, and what it takes to bring them back.

use std::time::Duration;

use cluster_manager::{Channel, Message};
use cluster_testkit::{StackConfig, StackWorld};
use cluster_types::{EventKind, JoinFailure, State};

const HOUR_MS: i64 = 3_600_000;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// Later than the start of the certificates, so that they are also valid by a clock that is slow.
const NOON: i64 = 12;

/// Starts a node whose clock shows another hour than the world's.
fn start_at(world: &mut StackWorld, i: usize, hour: i64, seeds: &[usize]) {
    // A host has a clock only once it exists.
    world.start(i, &[]);
    world.crash(i);
    world.wipe(i);
    world.step_wall_clock(i, hour * HOUR_MS);
    world.start(i, seeds);
}

/// Three nodes that have met, and a fourth whose clock is off by `hours` when it starts.
fn with_a_clock_off_by(hours: i64, seed: u64) -> StackWorld {
    let mut world = StackWorld::new(StackConfig::default(), seed);
    (0..3).for_each(|i| start_at(&mut world, i, NOON, if i == 0 { &[] } else { &[0] }));
    assert!(world.run_until(secs(30), StackWorld::is_converged).is_some());
    start_at(&mut world, 3, NOON + hours, &[0, 1]);
    world.run_for(secs(5));
    world
}

pub(crate) fn health(world: &mut StackWorld, i: usize) -> cluster_manager::health::Health {
    let cluster = world.cluster(i).clone();
    world.block_on(async move { cluster.health().await })
}

/// A node whose clock is ahead is told by the others; a node whose clock is behind finds out by itself. Neither counts
/// itself as a cluster of its own.
#[test]
fn a_clock_that_is_a_day_off_keeps_a_node_out_and_is_named() {
    for (hours, words) in
        [(26, "n003 was started with a clock that is 26 hours ahead of n00"), (-34, "34 hours ahead of n003's")]
    {
        let mut world = with_a_clock_off_by(hours, 1);
        let said = world
            .reports()
            .into_iter()
            .any(|reported| matches!(&reported.kind, EventKind::JoinFailed { failure: JoinFailure::Clock, reason, .. } if reason.contains(words)));
        assert!(said, "{hours}: {:#?}", world.reports());
        assert!(!health(&mut world, 3).is_ready(), "{hours}");
        assert_eq!([0, 1, 2].map(|i| world.state(i, 3)), [None; 3], "{hours}: nobody holds it to be a member");
        world.step_wall_clock(3, -hours * HOUR_MS);
        world.run_for(secs(5));
        let own = |i| world.cluster(i).member("n003").map(|member| member.incarnation);
        assert_eq!(own(3), own(0), "{hours}");
        assert!(health(&mut world, 3).is_ready(), "{hours}: {}", health(&mut world, 3));
        assert_eq!([0, 1, 2].map(|i| world.state(i, 3)), [Some(State::Alive); 3], "{hours}");
    }
}

/// What is known about a member stays valid: setting a machine's clock back must not cost it one process after the
/// other.
#[test]
fn a_clock_that_is_set_back_days_later_costs_a_member_nothing() {
    let mut world = with_a_clock_off_by(0, 3);
    world.step_wall_clock(3, -30 * HOUR_MS);
    world.close_links(3, 0);
    world.run_for(secs(10));
    let health = health(&mut world, 3);
    assert!(health.is_live() && health.is_ready(), "{health}");
    assert_eq!((world.count("suspected"), world.count("join_failed")), (0, 0));
}

/// Smaller errors are tolerated, both in certificates and in incarnations.
#[test]
fn a_clock_that_is_hours_off_keeps_nobody_out() {
    for hours in [-20, 20] {
        let mut world = with_a_clock_off_by(hours, 2);
        assert!(health(&mut world, 3).is_ready(), "{hours}");
        assert_eq!([0, 1, 2].map(|i| world.state(i, 3)), [Some(State::Alive); 3], "{hours}");
    }
}

/// A machine that lost power comes back without its secret, and its clock is a minute behind. The new process looks
/// older than the former one, but replaces it at once and for good.
#[test]
fn a_process_whose_clock_is_behind_its_former_life_is_linked_at_once() {
    let mut world = with_a_clock_off_by(0, 4);
    world.crash(3);
    world.wipe(3);
    world.step_wall_clock(3, -60_000);
    world.start(3, &[0, 1]);
    world.run_for(secs(3));
    assert_eq!([0, 1, 2].map(|i| world.state(i, 3)), [Some(State::Alive); 3]);
    assert!(health(&mut world, 3).is_ready(), "{}", health(&mut world, 3));
    let ended = world.count("link_down");
    world.run_for(secs(20));
    assert_eq!(world.count("link_down"), ended, "no link takes the place of another any more");
}

/// The same with a new address as well. No node can ask at the old address whether the former process still runs,
/// because nothing answers there.
#[test]
fn a_machine_that_comes_back_elsewhere_with_its_clock_behind_is_linked_within_seconds() {
    for heard_of in [Duration::ZERO, secs(3), secs(20)] {
        let mut world = with_a_clock_off_by(0, 5);
        world.partition(&[3], &[0, 1, 2]);
        world.crash(3);
        world.run_for(heard_of);
        world.wipe(3);
        world.step_wall_clock(3, -5_000);
        world.readdress(3, "10.0.9.9:7000".parse().expect("an address"));
        world.heal();
        world.start(3, &[0, 1]);
        let linked = world.run_until(secs(30), |world| {
            [0, 1, 2].iter().all(|i| {
                let held = world.cluster(*i).member("n003");
                held.is_some_and(|member| member.state == State::Alive && member.addr.ip().to_string() == "10.0.9.9")
            })
        });
        assert!(linked.is_some_and(|took| took <= secs(3)), "{heard_of:?}: {linked:?}");
        world.run_for(secs(5));
        assert!(health(&mut world, 3).is_ready(), "{}", health(&mut world, 3));
    }
}

#[test]
fn a_clock_that_is_minutes_off_is_reported_by_its_node_until_it_is_set() {
    for (off_s, side) in [(120, "ahead of"), (-120, "behind")] {
        let mut world = with_a_clock_off_by(0, 6);
        world.step_wall_clock(3, off_s * 1_000);
        world.run_for(secs(5));
        let wrong = health(&mut world, 3);
        assert!(wrong.clock_offset.is_some_and(|offset| (offset.ahead_s - off_s).abs() <= 2), "{wrong}");
        assert!(wrong.is_ready() && wrong.to_string().contains(&format!("s {side} most others")), "{wrong}");
        assert_eq!(health(&mut world, 0).problems(), [""; 0]);
        let (judge, subject) = (world.cluster(0).clone(), world.cluster(3).node().clone());
        let explained = world.block_on(async move { judge.explain(&subject).await }).unwrap().to_string();
        assert!(explained.contains(&format!("s {side} this node's")), "{explained}");
        world.step_wall_clock(3, -off_s * 1_000);
        world.run_for(secs(1));
        assert_eq!(health(&mut world, 3).problems(), [""; 0]);
    }
}

/// By its own clock, the certificate of node 0 never expires.
#[test]
fn a_renewal_closes_the_breakers_that_a_peers_fast_clock_has_opened() {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut world = StackWorld::new(StackConfig::default(), 1);
        world.start_cluster(2);
        world.run_for(secs(5));
        world.rotate(0, 60);
        world.step_wall_clock(1, 120_000);
        let sender = world.cluster(from).clone();
        let receiver = world.name(to).clone();
        let _ticket = world.block_on(sender.send(&receiver, Message::new(Channel(1), "x"))).unwrap();
        world.run_until(secs(20), |world| world.count("breaker_open") == 1).expect("its dials are refused");

        world.rotate(0, 86_400);
        world.run_for(secs(1));
        assert_eq!(world.count("breaker_closed"), 1, "from {from}");
    }
}
