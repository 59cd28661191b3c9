//! Membership at L0: what must hold for the engine whatever happens to the network and the processes.

mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_testkit::internal::{EngineWorldInternals, name_of};
use cluster_testkit::net::LinkModel;
use cluster_testkit::scenario::PathFault;
use cluster_testkit::world::Reported;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Instant, State};
use outside_tools::{first_of, sized};

const P: Duration = Duration::from_millis(6_300);

pub(crate) fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// A cluster whose nodes have met.
pub(crate) fn met(n: usize, seed: u64, config: WorldConfig) -> EngineWorld {
    let mut world = EngineWorld::new(config, seed);
    world.start_cluster(n);
    let took = world.run_until(secs(30), EngineWorld::is_converged);
    assert!(took.is_some(), "{n} nodes did not meet (seed {seed})");
    world.run_for(secs(5));
    world
}

fn reports<'a>(world: &'a EngineWorld, event: &'a str) -> impl Iterator<Item = &'a Reported> {
    world.trace().iter().filter(move |reported| reported.kind.as_str() == event)
}

/// When each node first reported `event` after `since`.
pub(crate) fn first_reports(world: &EngineWorld, event: &str, since: Instant) -> BTreeMap<usize, Duration> {
    let mut first = BTreeMap::new();
    for reported in reports(world, event).filter(|r| r.at >= since) {
        first.entry(reported.by).or_insert(reported.at.since(since));
    }
    first
}

#[test]
fn clusters_of_many_sizes_meet_and_say_joined_once() {
    for n in [2, 3, 5, 11, 12, 16, 40] {
        let world = met(n, n as u64, WorldConfig::default());
        assert_eq!(world.count("joined"), n * (n - 1), "{n} nodes");
        for event in ["suspected", "failed", "left", "alive", "conflict"] {
            assert_eq!(world.count(event), 0, "{n} nodes, {event}");
        }
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_crash_is_declared_by_all_between_5_and_7_seconds_after_it() {
    for (n, seed) in [(2, 1), (3, 2), (5, 3), (11, 7), (12, 8), (16, 4), (16, 5), (40, 6), (100, 9)] {
        let mut world = met(n, seed, WorldConfig::default());
        // At any time between two probes.
        world.run_for(Duration::from_millis(137 * seed));
        let crashed = world.now();
        world.crash(n - 1);
        world.run_for(secs(60));
        let declared = first_reports(&world, "failed", crashed);
        assert_eq!(declared.len(), n - 1, "n = {n}, seed {seed}: {declared:?}");
        // The verdict counts from the last sign of life, which may be one period old.
        let (earliest, latest) = (secs(5), secs(7));
        for (by, took) in &declared {
            assert!(*took >= earliest && *took <= latest, "n = {n}, seed {seed}: {by} after {took:?}");
        }
        assert_eq!(world.count("failed"), n - 1, "nobody else");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_pause_of_five_seconds_is_forgiven_and_the_paused_one_accuses_nobody() {
    for seed in 0..10 {
        let mut world = met(16, seed, WorldConfig::default());
        world.pause(6);
        world.run_for(secs(5));
        world.resume(6);
        let resumed = world.now();
        world.run_for(secs(20));
        assert_eq!(world.count("failed"), 0, "seed {seed}");
        let accused_by_it = reports(&world, "suspected").filter(|r| r.by == 6 && r.at >= resumed).count();
        assert_eq!(accused_by_it, 0, "seed {seed}");
        assert!(world.is_converged(), "seed {seed}");
        assert!(world.count("suspected") >= 15, "the pause was noticed");
    }
}

/// With a full connection table, the system refuses three packets in ten and sends the others. That is a slow path, and
/// no reason to suspect a member.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn sends_that_are_refused_now_and_then_accuse_nobody() {
    for n in [2, 3, 16] {
        for seed in 0..sized(1, 5) {
            let mut world = met(n, seed, WorldConfig::default());
            let others: Vec<usize> = (1..n).collect();
            let full = LinkModel { refused: 0.3, ..LinkModel::lan() };
            world.fault(1, &[0], &others, &PathFault::Like(full));
            world.run_for(secs(600));
            assert_eq!((world.count("suspected"), world.count("failed")), (0, 0), "n = {n}, seed {seed}");
        }
    }
}

/// The process runs, but no packet passes in either direction any more. The node cannot know that the others are not
/// the ones who are gone, but it keeps its conclusions to itself, and no member has to refute them when it is back.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_lost_host_is_declared_like_a_crash_and_convinces_nobody_when_it_is_back() {
    for (n, seed) in [(5, 1), (16, 2), (60, 3)] {
        let mut world = met(n, seed, WorldConfig::default());
        world.run_for(Duration::from_millis(311 * seed));
        let lost = world.now();
        let others: Vec<usize> = (0..n).filter(|i| *i != 1).collect();
        world.partition(&[1], &others);
        world.run_for(secs(30));
        let declared = first_reports(&world, "failed", lost);
        assert_eq!(Vec::from_iter(reports(&world, "isolated").map(|r| r.by)), [1]);
        assert_eq!(declared.get(&1), None, "it has one vote");
        assert_eq!(declared.len(), n - 1, "n = {n}");
        assert!(declared.values().all(|took| *took >= secs(5) && *took <= secs(7)), "{declared:?}");
        let about = |world: &EngineWorld| {
            let failed = reports(world, "failed").filter(|r| r.by != 1);
            failed.filter(|r| r.kind.node() != Some(&name_of(1))).count()
        };
        assert_eq!(about(&world), 0, "and nobody else");
        let before: Vec<u64> = others.iter().map(|&i| world.engine(i).swim().own().incarnation.get()).collect();
        let healed = world.now();
        world.heal();
        world.run_for(secs(15));
        assert!(world.is_converged(), "n = {n}");
        let after: Vec<u64> = others.iter().map(|&i| world.engine(i).swim().own().incarnation.get()).collect();
        assert_eq!(before, after, "nobody had to refute anything");
        let suspected = reports(&world, "suspected").filter(|r| r.at > healed && r.by != 1);
        assert_eq!(suspected.filter(|r| r.kind.node() != Some(&name_of(1))).count(), 0, "n = {n}");
    }
}

#[test]
fn a_hang_for_ever_is_declared_like_a_crash() {
    let mut world = met(16, 3, WorldConfig::default());
    let hung = world.now();
    world.pause(4);
    world.run_for(secs(20));
    let declared = first_reports(&world, "failed", hung);
    assert_eq!(declared.len(), 15);
    assert!(declared.values().all(|took| *took >= P - secs(1) && *took <= secs(7)), "{declared:?}");
}

#[test]
fn a_restart_is_seen_as_a_new_life_and_never_as_a_failure() {
    for restarted in [0, 5] {
        let mut world = met(8, 21, WorldConfig::default());
        let at = world.now();
        world.crash(restarted);
        world.run_for(Duration::from_millis(200));
        // The seed itself restarts without seeds, so the others must find it.
        world.start(restarted, if restarted == 0 { &[] } else { &[0] });
        world.run_for(secs(5));
        assert_eq!(first_reports(&world, "alive", at).len(), 7, "restarted {restarted}");
        assert_eq!(world.count("failed"), 0);
        assert!(world.is_converged());
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn fifteen_percent_loss_for_ten_minutes_fails_nobody() {
    for seed in 0..2 {
        let config = WorldConfig::default().with_loss(0.15);
        let mut world = met(16, seed, config);
        world.run_for(secs(600));
        assert_eq!(world.count("failed"), 0, "seed {seed}");
        assert!(world.is_converged() || world.count("suspected") > 0);
    }
}

#[test]
fn halves_find_each_other_again_after_the_heal() {
    for (n, apart) in first_of(2, [(2, 60), (4, 60), (10, 600), (24, 60)]) {
        let mut world = met(n, 5, WorldConfig::default());
        let (left, right): (Vec<usize>, Vec<usize>) = ((0..n / 2).collect(), (n / 2..n).collect());
        world.partition(&left, &right);
        world.run_for(secs(apart));
        assert_eq!(world.count("failed"), n * n / 2, "each of {n} declared the other half");
        world.heal();
        let healed = world.now();
        let took = world.run_until(secs(30), EngineWorld::is_converged);
        assert!(took.is_some(), "{n} nodes not healed within 30 s");
        world.run_for(secs(2));
        let wronged = wrongly_failed(&world, healed, |by, about| (by < n / 2) == (about < n / 2));
        assert_eq!(wronged, Vec::<(usize, usize)>::new(), "{n} nodes: nobody fails who was reachable all the time");
        let merged: BTreeSet<usize> = reports(&world, "merged").map(|r| r.by).collect();
        assert_eq!(merged.len(), n, "everybody says that the cluster is one again");
    }
}

/// Which node declared which member failed since then, among the pairs that `such` accepts.
fn wrongly_failed(world: &EngineWorld, since: Instant, such: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
    let failed = reports(world, "failed").filter(|reported| reported.at >= since);
    let pair = |r: &Reported| (r.by, r.kind.node().unwrap().as_str()[1..].parse::<usize>().unwrap());
    failed.map(pair).filter(|(by, about)| such(*by, *about)).collect()
}

/// A node that was isolated for so long that it declared all others failed comes back. The others trust what they hear
/// themselves.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_returning_with_wrong_verdicts_convinces_no_other_member() {
    for n in [5, 16, 40] {
        let mut config = WorldConfig::default();
        config.swim.go_on_alone = true;
        let mut world = met(n, 31, config);
        let others: Vec<usize> = (1..n).collect();
        world.partition(&[0], &others);
        world.run_for(secs(60));
        assert!(reports(&world, "failed").any(|reported| reported.by == 0), "it declared a member failed");
        let healed = world.now();
        world.heal();
        assert!(world.run_until(secs(30), EngineWorld::is_converged).is_some(), "{n} nodes");
        world.run_for(secs(30));
        assert_eq!(wrongly_failed(&world, healed, |by, about| by != 0 && about != 0), [], "{n} nodes");
        assert!(world.is_converged());
    }
}

/// A process ends without a leave but closes its links, so no link is left to probe it over.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_member_whose_links_are_closed_is_declared_all_the_same() {
    for n in [2, 3, 16, 60] {
        let mut world = met(n, 13, WorldConfig::default());
        let ended = world.now();
        world.exit(1);
        world.run_for(secs(60));
        let declared = first_reports(&world, "failed", ended);
        assert_eq!(declared.len(), n - 1, "n = {n}: {declared:?}");
        assert!(declared.values().all(|took| *took >= secs(5)), "{declared:?}");
        assert_eq!(world.count("failed"), n - 1, "nobody else");
    }
}

/// A reaped member stays reaped, even if a node joins later than all others.
#[test]
fn dead_members_are_reaped_by_all_and_the_views_converge() {
    let mut config = WorldConfig::default();
    config.swim.reap_after = secs(100);
    let mut world = met(5, 3, config);
    world.crash(4);
    world.run_for(secs(70));
    world.start(5, &[0]);
    world.run_for(secs(60));
    assert_eq!(first_reports(&world, "reaped", Instant::ORIGIN).len(), 4);
    assert!([0, 1, 2, 3, 5].iter().all(|&i| world.state(i, 4).is_none()), "also by the one that came late");
    let before = world.sent();
    world.run_for(secs(300));
    let requests = (world.sent() - before).requests;
    assert!(requests <= 5 * 14, "comparisons that find nothing: {requests}");
}

/// Equal views have equal roots: nothing is pushed, and comparisons stay at their interval.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn equal_views_are_compared_once_an_interval_and_found_equal() {
    let mut world = met(40, 6, WorldConfig::default());
    world.crash(7);
    world.leave(8);
    world.run_for(secs(120));
    let before = world.sent();
    world.run_for(secs(600));
    let sent = world.sent() - before;
    // Every 22.5 to 37.5 s, for 600 s, by 39 nodes.
    assert!((39 * 15..=39 * 28).contains(&sent.requests), "{sent:?}");
}

/// Gossip delivers each user broadcast once to every node, even if few nodes are linked and 15 % of the packets are
/// lost. Meanwhile it does not delay news about members.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_broadcast_reaches_everybody_once() {
    for (n, loss) in [(2, 0.0), (16, 0.0), (60, 0.15)] {
        let mut world = met(n, 7, WorldConfig::default().with_loss(loss));
        let said = world.now();
        (0..20).for_each(|i| world.broadcast(i % n, format!("message {i}").as_bytes()));
        world.run_for(secs(15));
        let mut reached = 0;
        for i in 0..20 {
            let text = format!("message {i}");
            let heard = |r: &&Reported| matches!(&r.kind, EventKind::Broadcast { payload, .. } if **payload == *text.as_bytes());
            let by: Vec<usize> = reports(&world, "broadcast").filter(heard).map(|r| r.by).collect();
            let distinct: BTreeSet<usize> = by.iter().copied().collect();
            assert_eq!(by.len(), distinct.len(), "{n} nodes, {text}");
            reached += by.len();
            assert!(!distinct.contains(&(i % n)), "not to oneself");
        }
        let all = 20 * (n - 1);
        // Best effort: with such loss, two deliveries in a thousand may fail.
        assert!(reached == all || (loss > 0.0 && reached * 1_000 >= all * 998), "{n} nodes: {reached} of {all}");
        world.leave(n - 1);
        world.run_for(secs(2));
        assert_eq!(first_reports(&world, "left", said).len(), n - 1);
    }
}

/// A node that was cut off hears of a member's new life only when that life is over. It must still believe it.
#[test]
fn the_end_of_a_life_never_heard_of_is_believed() {
    let mut world = met(6, 11, WorldConfig::default());
    let others = [0, 1, 2, 3, 4];
    world.partition(&[5], &others);
    world.run_for(secs(2));
    world.crash(4);
    world.run_for(secs(2));
    world.start(4, &[0]);
    world.run_for(secs(5));
    world.leave(4);
    world.run_for(secs(1));
    world.crash(4);
    world.run_for(secs(30));
    world.heal();
    let seen = world.run_until(secs(60), |w| w.state(5, 4) == Some(State::Left));
    assert!(seen.is_some(), "held to be {:?}", world.state(5, 4));
}

/// Two processes with one name, found only after both have joined: the one that started first stays.
#[test]
fn of_two_processes_with_one_name_the_older_stays_and_the_other_is_told() {
    let mut world = met(5, 4, WorldConfig::default());
    world.start_named(5, "n002".parse().unwrap(), &[0]);
    let told = world.run_until(secs(30), |w| w.has_lost_its_name(5));
    assert!(told.is_some(), "the newcomer was never told");
    world.run_for(secs(20));
    assert!(!world.has_lost_its_name(2));
    assert!(reports(&world, "conflict").count() >= 1);
    let still_alive = (0..5).filter(|&i| i != 2).all(|i| world.state(i, 2) == Some(State::Alive));
    assert!(still_alive, "the older process is held alive");
}

#[test]
fn the_same_seed_gives_the_same_run_and_another_seed_another() {
    let run = |seed| {
        let config = WorldConfig::default().with_loss(0.05);
        let mut world = EngineWorld::new(config, seed);
        world.start_cluster(12);
        world.run_for(secs(10));
        world.crash(3);
        world.pause(4);
        world.run_for(secs(30));
        (world.sent(), format!("{:?}", world.trace()))
    };
    let first = run(1);
    assert_eq!(first, run(1));
    assert_ne!(first.1, run(2).1);
}

/// A refutation that no node could hear is repeated once the path is open again.
#[test]
fn a_refutation_that_was_lost_in_a_cut_is_heard_after_it() {
    for seed in 1..=5 {
        let mut world = met(9, seed, WorldConfig::default());
        let others: Vec<usize> = (0..9).filter(|i| *i != 2).collect();
        world.cut_one_way(&[2], &others);
        world.run_for(secs(4));
        assert!(others.iter().any(|&i| world.state(i, 2) == Some(State::Suspect)), "seed {seed}: it was suspected");
        world.heal();
        world.run_for(secs(2));
        let held: Vec<Option<State>> = others.iter().map(|&i| world.state(i, 2)).collect();
        assert_eq!(held, vec![Some(State::Alive); 8], "seed {seed}");
    }
}

/// A node that joins while a dead member is suspected has never heard that member. That is no sign of life and does not
/// delay the verdict.
#[test]
fn a_newcomer_does_not_put_off_the_verdict_on_the_dead() {
    for seed in 1..=5 {
        let mut world = met(4, seed, WorldConfig::default());
        world.crash(3);
        // By then it is suspected.
        world.run_for(secs(3));
        for newcomer in 4..7 {
            world.start(newcomer, &[0]);
            world.run_for(secs(1));
        }
        world.run_for(Duration::from_millis(1_300));
        // P and a second after its end. But a node does not judge by the votes of others until half of P after it first
        // heard of them.
        let held = |world: &EngineWorld, nodes: &[usize]| nodes.iter().map(|&i| world.state(i, 3)).collect::<Vec<_>>();
        assert_eq!(held(&world, &[0, 1, 2, 4, 5]), vec![Some(State::Failed); 5], "seed {seed}");
        world.run_for(Duration::from_millis(1_000));
        assert_eq!(held(&world, &[0, 1, 2, 4, 5, 6]), vec![Some(State::Failed); 6], "seed {seed}");
    }
}
