//! Nodes with small resource limits: full pools, full queues and their consequences.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::{Limits, Scenario};
use cluster_types::Rng;

use super::{ms, one_of, secs, settled};

/// Three to six nodes.
const fn very_few(draws: &mut Rng) -> usize {
    3 + draws.below(4) as usize
}

/// A random node other than this one.
const fn other(draws: &mut Rng, nodes: usize, than: usize) -> usize {
    (than + 1 + draws.below(nodes as u64 - 1) as usize) % nodes
}

/// Adds bursts of up to `messages` messages between random nodes at random times until `until`.
fn with_bursts(mut scenario: Scenario, draws: &mut Rng, nodes: usize, messages: u64, until: Duration) -> Scenario {
    let mut at = settled(draws);
    while at < until {
        let from = one_of(draws, nodes);
        for _ in 0..1 + draws.below(3) {
            let to = other(draws, nodes, from);
            scenario = scenario.at(at, Act::Burst { from, to, messages: 1 + draws.below(messages) });
        }
        at += ms(200 + draws.below(2_000));
    }
    scenario
}

/// Each node has fewer slots for links than there are other nodes: dials wait for a slot, and unused links are closed
/// to free one.
pub(super) fn full_pools(draws: &mut Rng) -> Scenario {
    let nodes = 4 + draws.below(3) as usize;
    let mut limits = Limits::default();
    limits.links = Some(1 + draws.below(2) as usize);
    limits.idle_ms = (draws.below(2) == 0).then_some(3_000);
    limits.handling_ms = Some(draws.below(1_500));
    let scenario = Scenario { limits, ..Scenario::new("").cluster(nodes) };
    with_bursts(scenario, draws, nodes, 10, secs(40)).then_quiet(secs(60)).expecting(|e| e.calm = true)
}

/// Queues hold four messages, there is one request at a time, and receivers are slow. Then links close, and a receiver
/// leaves.
pub(super) fn full_queues(draws: &mut Rng) -> Scenario {
    let nodes = very_few(draws);
    let mut limits = Limits::default();
    limits.queue = Some(4);
    limits.refuse = draws.below(2) == 0;
    limits.requests = Some(1);
    limits.handling_ms = Some(100 + draws.below(1_000));
    let scenario = Scenario { limits, ..Scenario::new("").cluster(nodes) };
    let mut scenario = with_bursts(scenario, draws, nodes, 60, secs(40));
    for _ in 0..6 {
        let at = settled(draws) + ms(draws.below(28_000));
        let node = one_of(draws, nodes);
        scenario = scenario.at(at, Act::CloseLinks { node, to: other(draws, nodes, node) });
    }
    let leaves = one_of(draws, nodes);
    let at = secs(25) + ms(draws.below(5_000));
    let back = Act::Start { node: leaves, seeds: vec![other(draws, nodes, leaves)] };
    scenario = scenario.at(at, Act::Leave(leaves)).at(at + secs(9), back);
    scenario.then_quiet(secs(60)).expecting(|e| e.no_failures = true)
}

/// All nodes start to talk to each other at the same moment. Of two crossing links one is dropped, and its work takes
/// longer than the time it gets to finish.
pub(super) fn crossed(draws: &mut Rng) -> Scenario {
    let nodes = very_few(draws);
    let mut limits = Limits::default();
    limits.handling_ms = Some(11_000);
    let latency = Latency::Constant(ms(5 + draws.below(40)));
    let mut scenario =
        Scenario { limits, ..Scenario::new("").cluster(nodes).over(LinkModel::lan().with_latency(latency)) };
    let at = settled(draws);
    for from in 0..nodes {
        for to in (0..nodes).filter(|to| *to != from) {
            scenario = scenario.at(at + ms(draws.below(3)), Act::Burst { from, to, messages: 3 });
        }
    }
    scenario.then_quiet(secs(50)).expecting(|e| e.calm = true)
}
