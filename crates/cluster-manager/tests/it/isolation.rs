//! A node that is cut off, replaced, or heard only over a new link: what it and the others report.

use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_manager::Message;
use cluster_testkit::internal::{EngineWorldInternals, index_of};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::play::run;
use cluster_testkit::scenario::{Level, Scenario};
use cluster_testkit::world::Reported;
use cluster_testkit::{Act, EngineWorld, StackConfig, StackWorld, WorldConfig};
use cluster_types::{EventKind, Instant, State};
use outside_tools::{first_of, sized};

use crate::clocks::health;
use crate::engine::{first_reports, met, secs};

const P: Duration = Duration::from_millis(6_300);

/// The node that is cut off, and the others.
const E: usize = 4;
const OTHERS: [usize; 4] = [0, 1, 2, 3];

/// What a node reported about the state of members from a moment on: the event, and its subject.
fn told(reports: &[Reported], by: usize, since: Duration) -> Vec<(&'static str, Option<usize>)> {
    let reports = reports.iter().filter(|reported| reported.by == by && reported.at.since_origin() >= since);
    let events = reports.map(|reported| (reported.kind.as_str(), reported.kind.node().and_then(index_of)));
    events.filter(|(event, _)| ["suspected", "failed", "alive", "isolated"].contains(event)).collect()
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}

/// e of five is cut off from 20 s to 40 s.
fn cut_off() -> Scenario {
    let scenario = Scenario { lifelines: true, ..Scenario::new("cut off") }.cluster(5);
    scenario.at(secs(20), Act::Split(vec![E], OTHERS.into())).at(secs(40), Act::Heal).then_quiet(secs(30))
}

#[test]
fn a_node_that_is_cut_off_says_so_once_and_revives_no_dead_member() {
    for (level, seed) in [(Level::L0, 1), (Level::L0, 2), (Level::L0, 3), (Level::L1, 4)] {
        let outcome = run(&cut_off().at(secs(32), Act::Crash(1)), level, seed);
        assert_eq!(outcome.findings, [], "{level} {seed}");
        let (all, back) = (told(&outcome.reports, E, secs(20)), told(&outcome.reports, E, secs(40)));
        let suspected = OTHERS.map(|other| ("suspected", Some(other)));
        assert_eq!(sorted(all[..all.len() - back.len()].into()), [&[("isolated", None)], &suspected[..]].concat());
        assert_eq!(sorted(back), [("alive", Some(0)), ("alive", Some(2)), ("alive", Some(3)), ("failed", Some(1))]);
    }
}

#[test]
fn a_restart_during_the_isolation_makes_no_healthy_member_refute() {
    for (level, seed) in [(Level::L0, 1), (Level::L0, 2), (Level::L0, 3), (Level::L1, 4)] {
        // The path to the new process opens first.
        let restart = Act::Start { node: 0, seeds: vec![1] };
        let scenario = cut_off().at(secs(30), Act::Crash(0)).at(secs(31), restart).at(secs(38), Act::Heal);
        let outcome = run(&scenario.at(secs(38), Act::Split(vec![E], vec![1, 2, 3])), level, seed);
        assert_eq!(outcome.findings, [], "{level} {seed}");
        for by in OTHERS {
            let about_others = told(&outcome.reports, by, secs(32)).into_iter().filter(|(_, about)| *about != Some(E));
            assert_eq!(Vec::from_iter(about_others), [], "{level} {seed}: at {by}");
        }
    }
}

#[test]
fn a_node_that_is_cut_off_keeps_its_placement_and_its_queues() {
    let mut world = joined(5);
    let (cluster, to) = (world.cluster(E).clone(), world.name(0).clone());
    let before = cluster.placement(|_| 1).id();
    world.partition(&[E], &OTHERS);
    world.run_for(secs(1));
    let ticket = world.block_on(async move { cluster.send(&to, Message::new(cluster_pool::Channel(9), "x")).await });
    let mut ticket = std::pin::pin!(ticket.expect("there is room"));
    world.run_for(secs(19));
    assert_eq!(world.cluster(E).placement(|_| 1).id(), before);
    let waker = std::task::Waker::noop();
    assert!(ticket.as_mut().poll(&mut std::task::Context::from_waker(waker)).is_pending(), "it still waits");
}

/// How long the first node takes to declare all others failed, after they have all died.
fn last_one_declares_after(nodes: usize, swim: SwimConfig) -> Duration {
    let mut world = met(nodes, 7, WorldConfig { swim, ..WorldConfig::default() });
    let died = world.now();
    (1..nodes).for_each(|i| world.crash(i));
    world.run_for(secs(60));
    assert!((1..nodes).all(|i| world.state(0, i) == Some(State::Failed)), "{nodes} nodes");
    let last = world.trace().iter().rfind(|reported| matches!(reported.kind, EventKind::Failed(..))).unwrap().at;
    assert_eq!(last.since(died), first_reports(&world, "failed", died)[&0], "all at once");
    last.since(died)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn one_vote_takes_six_pause_budgets_except_in_a_pair_or_by_a_setting() {
    let mut going_on = SwimConfig::lan();
    going_on.go_on_alone = true;
    for (nodes, swim, span) in [
        (3, SwimConfig::lan(), P * 6),
        (40, SwimConfig::lan(), P * 6),
        (2, SwimConfig::lan(), P),
        (3, going_on.clone(), P),
        (40, going_on, P),
    ] {
        let took = last_one_declares_after(nodes, swim);
        assert!(took.abs_diff(span) <= secs(1), "{nodes} nodes: {took:?}");
    }
}

/// A switch restarts.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_outage_of_the_whole_network_fails_nobody_and_needs_no_refutation() {
    for (nodes, seed) in first_of(3, [(3, 1), (5, 2), (16, 3), (60, 4)]) {
        let mut world = met(nodes, seed, WorldConfig::default());
        let all: Vec<usize> = (0..nodes).collect();
        world.cut_one_way(&all, &all);
        world.run_for(secs(20));
        world.heal();
        assert!(world.run_until(secs(5), EngineWorld::is_converged).is_some(), "{nodes} nodes");
        world.run_for(secs(20));
        assert_eq!((world.count("failed"), world.count("isolated")), (0, nodes));
        assert!(nodes > 5 || all.iter().all(|i| world.engine(*i).swim().stats().refuted == 0), "{nodes} nodes");
    }
}

/// Blocked for two minutes, with a millisecond in between, as in the Lifeguard paper.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_whose_network_calls_block_declares_no_healthy_member_failed() {
    for (span, pause) in first_of(2, [(8_192, 1), (8_192, 256), (32_768, 1), (32_768, 256), (32_768, 16_384)]) {
        let world = EngineWorld::new(WorldConfig::default(), span + pause);
        assert_eq!(wrong_verdicts(world, sized(8, 32), (span, pause)), 0, "blocked for {span} ms, free for {pause} ms");
    }
}

/// In their free moments they exchange their votes, so that none of them has concluded anything alone.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn blocked_nodes_that_hear_each_other_convict_no_healthy_one() {
    let links = LinkModel::lan().with_latency(Latency::Uniform(Duration::from_millis(1), Duration::from_millis(2)));
    let world = EngineWorld::new(WorldConfig { links, ..WorldConfig::default() }, 1);
    assert_eq!(wrong_verdicts(world, sized(16, 64), (8_192, 1)), 0);
}

/// Verdicts on the others, while four nodes are blocked for `span` and free for `pause` milliseconds in turn.
fn wrong_verdicts(mut world: EngineWorld, nodes: usize, (span, pause): (u64, u64)) -> usize {
    let blocked = [0, 1, 2, 3].map(|quarter| quarter * nodes / 4);
    world.start_joined(nodes);
    world.run_for(secs(20));
    while world.now() < Instant::after_origin(secs(140)) {
        blocked.iter().for_each(|i| world.hold_io(*i));
        world.run_for(Duration::from_millis(span));
        blocked.iter().for_each(|i| world.release_io(*i));
        world.run_for(Duration::from_millis(pause));
    }
    world.run_for(secs(20));
    let failed = world.trace().iter().filter(|reported| matches!(reported.kind, EventKind::Failed(..)));
    failed.filter(|reported| !blocked.contains(&reported.kind.node().and_then(index_of).unwrap())).count()
}

fn joined(nodes: usize) -> StackWorld {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    (0..nodes).for_each(|i| world.start(i, if i == 0 { &[] } else { &[0] }));
    assert!(world.run_until(secs(30), StackWorld::is_converged).is_some());
    world.run_for(secs(15));
    world
}

#[test]
fn a_member_whose_answers_come_from_another_port_is_dialled_before_its_verdict() {
    let mut world = joined(5);
    world.forget_flows(0);
    world.run_for(secs(30));
    assert!(world.count("suspected") >= 4, "its answers were lost");
    assert_eq!((world.count("failed"), world.is_converged()), (0, true));
}

#[test]
fn a_process_that_was_replaced_while_it_was_cut_off_ends_when_it_is_back() {
    for away in [10, 20, 60] {
        let mut world = joined(5);
        world.partition(&[E], &[0, 1, 2, 3, 5]);
        world.run_for(secs(8));
        world.start_replacement(5, E, &[0]);
        world.run_for(secs(away - 8));
        world.heal();
        world.run_for(secs(30));
        assert_eq!([E, 5].map(|i| health(&mut world, i).name_lost), [true, false], "away for {away} s");
        let held = OTHERS.map(|i| world.member(i, E).map(|member| (member.claim.life, member.state())));
        assert_eq!(held, [Some((world.lives(5)[0], State::Alive)); 4], "away for {away} s");
    }
}

/// The limit that docs/evaluation/limitations.md states. The scenario `forged-of-stopped` has the forgeries that fall
/// short of it.
#[test]
fn a_stopped_process_is_declared_failed_if_two_observers_get_the_whole_forgery_and_is_back_when_it_resumes() {
    for (deceived, is_declared) in [(vec![0], false), (vec![0, 1], true), (OTHERS.into(), true)] {
        let mut world = met(5, 1, WorldConfig::default()).with_lifelines(true);
        world.pause(E);
        cluster_testkit::world::World::act(
            &mut world,
            &Act::Forge { at: deceived, about: E, orderly: true, refused: true },
        );
        world.run_for(secs(2));
        assert_eq!(OTHERS.map(|i| world.state(i, E) == Some(State::Failed)), [is_declared; 4]);
        world.resume(E);
        assert!(world.run_until(secs(5), EngineWorld::is_converged).is_some());
    }
}
