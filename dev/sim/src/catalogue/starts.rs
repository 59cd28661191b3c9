//! Clusters that form.

use cluster_testkit::Act;
use cluster_testkit::scenario::Scenario;
use cluster_types::Rng;

use super::{few, ms, one_of, secs, settled};

/// All nodes start within half a second and join through the first.
pub(super) fn cold(draws: &mut Rng, nodes: usize) -> Scenario {
    let mut scenario = Scenario::new("").at(ms(0), Act::Start { node: 0, seeds: vec![] });
    let mut at: Vec<u64> = (1..nodes).map(|_| draws.below(500)).collect();
    at.sort_unstable();
    for (node, at) in (1..nodes).zip(at) {
        scenario = scenario.at(ms(at), Act::Start { node, seeds: vec![0] });
    }
    scenario.then_quiet(secs(20)).expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(3_000);
    })
}

pub(super) fn mass_join(draws: &mut Rng) -> Scenario {
    let mut scenario = Scenario::new("").cluster(3);
    let mut at: Vec<u64> = (3..203).map(|_| 5_000 + draws.below(1_000)).collect();
    at.sort_unstable();
    for (node, at) in (3..203).zip(at) {
        scenario = scenario.at(ms(at), Act::Start { node, seeds: vec![0] });
    }
    scenario.then_quiet(secs(30)).expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(10_000);
    })
}

pub(super) fn dead_seeds(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    // These numbers never have a node.
    let mut seeds: Vec<usize> = (1_000..1_019).collect();
    seeds.insert(draws.below(20) as usize, draws.below(nodes as u64) as usize);
    scenario = scenario.at(ms(5_000 + draws.below(1_000)), Act::Start { node: nodes, seeds });
    scenario.then_quiet(secs(20)).expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(2_000);
    })
}

/// The paused node's kernel accepts packets, but the node never answers them.
pub(super) fn stalled_seed(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let at = ms(5_000 + draws.below(1_000));
    let stopped = draws.below(nodes as u64) as usize;
    let seeds = vec![stopped, (stopped + 1) % nodes];
    Scenario::new("")
        .cluster(nodes)
        .at(at, Act::Pause(stopped))
        .at(at + ms(draws.below(100)), Act::Start { node: nodes, seeds })
        .at(at + ms(4_500), Act::Resume(stopped))
        .then_quiet(secs(30))
        .expecting(|e| {
            e.no_failures = true;
            e.met_within_ms = Some(2_000);
        })
}

pub(super) fn late_seed(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let late = nodes - 1;
    let mut scenario = Scenario::new("");
    // The first node waits for the last and the others wait for the first, so the cluster cannot form yet.
    for node in 0..late {
        scenario =
            scenario.at(ms(50 * node as u64), Act::Start { node, seeds: vec![if node == 0 { late } else { 0 }] });
    }
    let at = ms(2_000 + draws.below(8_000));
    scenario.at(at, Act::Start { node: late, seeds: vec![] }).then_quiet(secs(30)).expecting(|e| {
        e.calm = true;
        e.met_within_ms = Some(9_000);
    })
}

/// Each new node's first seed crashes, leaves or is paused at about the moment it is asked; its second seed is healthy.
pub(super) fn failing_seeds(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut scenario = Scenario::new("").cluster(nodes);
    scenario.limits.handshakes = (draws.below(2) == 0).then_some(2);
    let mut at = settled(draws);
    for node in nodes..nodes + 4 {
        let seed = one_of(draws, nodes);
        let other = (seed + 1) % nodes;
        let then = at + ms(draws.below(250));
        let back = Act::Start { node: seed, seeds: vec![other] };
        scenario = scenario.at(at, Act::Start { node, seeds: vec![seed, other] });
        scenario = match draws.below(3) {
            0 => scenario.at(then, Act::Crash(seed)).at(then + secs(12), back),
            1 => scenario.at(then, Act::Leave(seed)).at(then + secs(9), back),
            _ => scenario.at(then, Act::Pause(seed)).at(then + secs(4), Act::Resume(seed)),
        };
        at += secs(20);
    }
    scenario.then_quiet(secs(30)).expecting(|e| e.met_within_ms = Some(5_000))
}
