//! The worst cases for a cluster, at L0: many crashes at once, long paths, judges that are stopped again and again, and
//! nodes that come back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_gossip::{SwimConfig, ViewId};
use cluster_testkit::internal::{EngineWorldInternals, name_of};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::PathFault;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{Claim, EventKind, Instant};
use outside_tools::{first_of, sized};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// An established cluster that has been at rest for a while. Its paths take the given range of milliseconds one way.
fn joined(nodes: usize, swim: SwimConfig, path: (u64, u64), seed: u64) -> EngineWorld {
    let links = LinkModel::lan().with_latency(Latency::Uniform(ms(path.0), ms(path.1)));
    let mut world = EngineWorld::new(WorldConfig { swim, links }, seed);
    world.start_joined(nodes);
    world.run_for(secs(15) + ms(seed * 370 % 1_000));
    world
}

/// Which node declared which member failed since then, and when first.
fn verdicts(world: &EngineWorld, nodes: usize, since: Instant) -> BTreeMap<(usize, usize), Duration> {
    let number: BTreeMap<_, _> = (0..nodes).map(|i| (name_of(i), i)).collect();
    let mut first = BTreeMap::new();
    for reported in world.trace().iter().filter(|reported| reported.at >= since) {
        if let EventKind::Failed(member, _) = &reported.kind {
            first.entry((reported.by, number[member.node()])).or_insert(reported.at.since(since));
        }
    }
    first
}

/// Which node suspected which member since then.
fn suspicions(world: &EngineWorld, nodes: usize, since: Instant) -> BTreeSet<(usize, usize)> {
    let number: BTreeMap<_, _> = (0..nodes).map(|i| (name_of(i), i)).collect();
    let reported = world.trace().iter().filter(|reported| reported.at >= since);
    let suspected = reported.filter_map(|r| match &r.kind {
        EventKind::Suspected(member, _) => Some((r.by, number[member.node()])),
        _ => None,
    });
    suspected.collect()
}

/// The first `count` of `nodes` are killed at once. Every other node must declare exactly these failed, within P and
/// three and a half seconds, and not before the tolerated pause is over.
fn killed_at_once(nodes: usize, count: usize, seed: u64) {
    let mut swim = SwimConfig::lan();
    // A last survivor is as fast only by this setting.
    swim.go_on_alone = count + 1 == nodes;
    let mut world = joined(nodes, swim, (1, 2), seed);
    let killed = world.now();
    (0..count).for_each(|i| world.crash(i));
    world.run_for(secs(15));
    let verdicts = verdicts(&world, nodes, killed);
    let wanted: BTreeSet<(usize, usize)> =
        (count..nodes).flat_map(|by| (0..count).map(move |about| (by, about))).collect();
    let what = format!("{count} of {nodes}, seed {seed}");
    assert_eq!(verdicts.keys().copied().collect::<BTreeSet<_>>(), wanted, "{what}");
    let (first, last) = (verdicts.values().min().unwrap(), verdicts.values().max().unwrap());
    assert!(*first >= secs(5) && *last <= ms(6_300 + 3_500), "{what}: {first:?} to {last:?}");
    let wrong: Vec<_> = suspicions(&world, nodes, killed).into_iter().filter(|(_, about)| *about >= count).collect();
    assert_eq!(wrong, [], "{what}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn any_number_of_sixteen_may_die_at_once() {
    for count in [8, 12, 14, 15] {
        (1..=5).for_each(|seed| killed_at_once(16, count, seed));
    }
}

#[test]
fn half_of_a_hundred_or_nine_in_ten_may_die_at_once() {
    for (nodes, count, seed) in first_of(1, [(sized(20, 100), sized(10, 50), 1), (100, 90, 2)]) {
        killed_at_once(nodes, count, seed);
    }
}

/// Few of them are linked to each other. Those that meet no others lack the votes, and take 6P.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn six_survivors_of_sixty_find_each_other() {
    (1..=sized(1, 3)).for_each(|seed| killed_at_once(60, 54, seed));
}

/// After a pause of five seconds, the first verdicts are due in 300 ms.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn nodes_that_wake_together_have_refuted_everywhere_within_a_tenth_of_a_second() {
    let (nodes, paused) = (100, 0..4);
    let mut world = joined(nodes, SwimConfig::lan(), (1, 2), 1);
    let began = world.now();
    paused.clone().for_each(|i| world.pause(i));
    world.run_for(secs(5));
    assert_eq!(suspicions(&world, nodes, began).len(), paused.len() * (nodes - paused.len()));
    paused.for_each(|i| world.resume(i));
    world.run_for(ms(100));
    assert!(world.is_converged());
}

/// One node is killed. Each copy of a vote allows for the time it travelled, and none counts as a new sign of life.
fn killed_far_away(nodes: usize, swim: SwimConfig, path: (u64, u64), seed: u64) {
    let p = swim.budget.total();
    let mut world = joined(nodes, swim, path, seed);
    let killed = world.now();
    world.crash(0);
    world.run_for(p + secs(3));
    let verdicts = verdicts(&world, nodes, killed);
    let wanted: BTreeSet<(usize, usize)> = (1..nodes).map(|by| (by, 0)).collect();
    assert_eq!(verdicts.into_keys().collect::<BTreeSet<_>>(), wanted, "{nodes} nodes, {path:?} ms, seed {seed}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_crash_over_long_paths_is_known_to_all_soon_after_p() {
    for seed in 1..=5 {
        killed_far_away(16, SwimConfig::lan(), (100, 150), seed);
        killed_far_away(16, SwimConfig::wan(), (130, 170), seed);
    }
    killed_far_away(64, SwimConfig::wan(), (80, 120), 1);
    killed_far_away(64, SwimConfig::wan(), (250, 300), 2);
}

#[test]
fn a_crash_in_one_of_three_regions_is_known_in_all() {
    let mut world = joined(63, SwimConfig::lan(), (1, 2), 3);
    let far = PathFault::Like(LinkModel::lan().with_latency(Latency::Uniform(ms(70), ms(80))));
    let region = |r: usize| (0..63).filter(|i| i % 3 == r).collect::<Vec<_>>();
    for (id, (a, b)) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)].into_iter().enumerate() {
        world.fault(id as u32, &region(a), &region(b), &far);
    }
    world.run_for(secs(20));
    let killed = world.now();
    world.crash(0);
    world.run_for(ms(9_300));
    assert_eq!(verdicts(&world, 63, killed).len(), 62);
}

/// A judge that is stopped for 300 ms out of every 800 ms still reaches a verdict: its probes and accusations are
/// postponed by that time, not dropped.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_busy_judge_still_judges() {
    for (nodes, seed) in [(3, 1), (5, 2), (16, 3), (64, 4)] {
        let mut world = joined(nodes, SwimConfig::lan(), (1, 2), seed);
        let killed = world.now();
        world.crash(0);
        for _ in 0..30 {
            (1..nodes).for_each(|i| world.pause(i));
            world.run_for(ms(300));
            (1..nodes).for_each(|i| world.resume(i));
            world.run_for(ms(500));
        }
        let verdicts = verdicts(&world, nodes, killed);
        let wanted: BTreeSet<(usize, usize)> = (1..nodes).map(|by| (by, 0)).collect();
        assert_eq!(verdicts.keys().copied().collect::<BTreeSet<_>>(), wanted, "{nodes} nodes, within 4 P");
        assert!(verdicts.values().all(|took| *took >= secs(5)), "{verdicts:?}");
    }
}

/// The first `away` of `nodes` are cut off from the others for a while. No node that stayed may declare another one
/// that stayed failed, and once they are back, no node may declare any other failed.
fn cut_off_and_back(nodes: usize, away: usize, span: Duration, path: (u64, u64), seed: u64) -> EngineWorld {
    let mut world = joined(nodes, SwimConfig::lan(), path, seed);
    let cut = world.now();
    let (them, others): (Vec<usize>, Vec<usize>) = (0..nodes).partition(|i| *i < away);
    world.partition(&them, &others);
    world.run_for(span);
    let back = world.now();
    world.heal();
    world.run_for(secs(40));
    let what = format!("{away} of {nodes} for {span:?}, {path:?} ms, seed {seed}");
    let of_the_well = verdicts(&world, nodes, cut).into_keys().filter(|(by, about)| *by >= away && *about >= away);
    assert_eq!(of_the_well.collect::<Vec<_>>(), [], "{what}");
    // In the first moments, the two sides may still declare each other failed, for the silence until then.
    let fresh = |by: usize, about: usize, took: Duration| (by < away) != (about < away) && took < ms(100);
    let wrong = verdicts(&world, nodes, back).into_iter().filter(|((by, about), took)| !fresh(*by, *about, *took));
    assert_eq!(wrong.collect::<Vec<_>>(), [], "{what}");
    assert!(world.is_converged(), "{what}");
    world
}

/// The returning node has lost its links, its votes are forty seconds old, and the path is longer than the judges once
/// allowed for.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn one_who_comes_back_convicts_nobody_and_is_refuted_by_nobody() {
    for (path, seed) in [((1, 2), 1), ((5, 10), 2), ((5, 10), 3), ((100, 150), 4)] {
        let world = cut_off_and_back(16, 1, secs(44), path, seed);
        let others = suspicions(&world, 16, Instant::ORIGIN).into_iter().filter(|(by, about)| *by != 0 && *about != 0);
        assert_eq!(others.collect::<Vec<_>>(), [], "seed {seed}: what it concluded alone it kept to itself");
    }
    cut_off_and_back(64, 1, secs(120), (5, 10), 5);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_third_or_half_that_comes_back_convicts_nobody() {
    let cases = [(16, 5, 44, (5, 10), 1), (16, 8, 60, (5, 10), 2), (64, 21, 60, (5, 10), 3), (64, 32, 44, (20, 40), 4)];
    for (nodes, away, span, path, seed) in first_of(2, cases) {
        cut_off_and_back(nodes, away, secs(span), path, seed);
    }
}

/// Absences that end before, at and after the time of a verdict.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn short_absences_convict_nobody_either() {
    for (span, seed) in [(ms(1_500), 1), (secs(3), 2), (ms(6_200), 3), (secs(7), 4), (secs(10), 5)] {
        cut_off_and_back(16, 1, span, (5, 10), seed);
        cut_off_and_back(16, 3, span, (5, 10), seed);
    }
}

/// Node 0 is heard, but hears no one.
#[test]
fn a_deaf_node_says_so_and_is_declared_soon_after_p() {
    for (nodes, seed) in first_of(3, [2, 3, 5, 16, 64]).flat_map(|nodes| (1..=5).map(move |seed| (nodes, seed))) {
        let mut world = joined(nodes, SwimConfig::lan(), (1, 2), seed);
        let (cut, others, what) = (world.now(), Vec::from_iter(1..nodes), format!("{nodes} nodes, seed {seed}"));
        world.cut_one_way(&others, &[0]);
        world.run_for(secs(5));
        assert!(world.engine(0).swim().is_isolated(world.now()), "{what}");
        assert!(verdicts(&world, nodes, cut).is_empty(), "{what}: five seconds are forgiven");
        world.run_for(ms(4_300));
        let declared = verdicts(&world, nodes, cut).into_keys().filter(|(_, about)| *about == 0);
        assert_eq!(Vec::from_iter(declared.map(|(by, _)| by)), others, "{what}");
        world.run_for(secs(30));
        let harm = suspicions(&world, nodes, cut).into_iter().filter(|(by, about)| *by != 0 && *about != 0);
        assert_eq!(Vec::from_iter(harm), [], "{what}");
    }
}

/// The path dies between a subject and an observer that is linked to none of its other observers.
fn one_dead_path(nodes: usize, span: Duration, seed: u64) {
    let mut world = joined(nodes, SwimConfig::lan(), (1, 2), seed);
    let observers = world.engine(0).swim().explain(world.now(), &name_of(0)).unwrap().observers;
    let has_no_helper = |i: &usize| !observers.iter().any(|other| world.engine(*i).swim().is_linked(other));
    let observer = (1..nodes).filter(|i| observers.contains(&name_of(*i))).find(has_no_helper).unwrap();
    world.partition(&[0], &[observer]);
    world.run_for(span);
    assert!(!world.engine(observer).swim().is_linked(&name_of(0)), "the link has ended meanwhile");
    assert_eq!(world.count("suspected"), 0, "{nodes} nodes, seed {seed}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn one_dead_path_among_a_thousand_makes_no_suspicion() {
    for (nodes, span, seed) in first_of(1, [(200, secs(sized(45, 600)), 2), (1_000, secs(45), 1)]) {
        one_dead_path(nodes, span, seed);
    }
}

fn ten_crashes_are_one_change(nodes: usize) {
    let mut world = joined(nodes, SwimConfig::lan(), (1, 2), 1);
    let before: Vec<Claim> = (0..nodes).map(|i| world.engine(i).swim().own().clone()).collect();
    // Spread over a probe period, as the verdicts on processes with unrelated clocks are.
    for i in 0..10 {
        world.crash(i);
        world.run_for(ms(100));
    }
    world.run_for(secs(12));
    let after = ViewId::of(before[10..].iter().map(|claim| (&claim.node, claim.life)));
    for by in 10..nodes {
        let changes = world.view_changes(by, &before).into_iter().map(|change| (change.failed, change.view));
        assert_eq!(Vec::from_iter(changes), [((0..10).map(name_of).collect(), after)], "at node {by}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn ten_crashes_are_one_change_of_the_view_everywhere() {
    ten_crashes_are_one_change(200);
}

#[test]
#[ignore = "takes a minute"]
fn ten_crashes_among_a_thousand_are_one_change_of_the_view_everywhere() {
    ten_crashes_are_one_change(1_000);
}

/// The first sixteen link to each other, and their seed gossips none of the later joins.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_first_newcomers_of_a_surge_learn_of_the_rest_before_those_dial_anybody() {
    for seed in 1..=5 {
        let mut world = EngineWorld::new(WorldConfig { swim: SwimConfig::lan(), links: LinkModel::lan() }, seed);
        world.start(0, &[]);
        for i in 1..64 {
            world.start(i, &[0]);
            world.run_for(ms(3));
        }
        // A newcomer dials no earlier than a second after its join.
        world.run_for(ms(800));
        assert_eq!(world.count("joined"), 64 * 63, "seed {seed}");
    }
}
