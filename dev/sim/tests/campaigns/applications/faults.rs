//! The faults of a seed: up to three, which may overlap. Some are too short for membership to notice, and some are long
//! enough for a verdict.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::LinkModel;
use cluster_testkit::scenario::PathFault;
use cluster_types::Rng;

use super::model::SECOND;
use crate::drawing::{pick, up_to};

pub(super) fn draw(draws: &mut Rng, nodes: usize, start: Duration) -> Vec<(Duration, Act)> {
    let all: Vec<usize> = (0..nodes).collect();
    // Each fault has a victim of its own, so that none pauses a process that another has ended.
    let mut victims = all.clone();
    draws.shuffle(&mut victims);
    victims.truncate(pick(draws, &[0, 1, 1, 2, 2, 3]));
    let mut acts = Vec::new();
    for node in victims {
        let id = node as u32;
        let others: Vec<usize> = (0..nodes).filter(|other| *other != node).collect();
        let paths = |from: &[usize], to: &[usize], fault| {
            [Act::Fault { id, from: from.to_vec(), to: to.to_vec(), fault }, Act::Mend(id)]
        };
        let [first, last] = match draws.below(9) {
            0 | 1 => paths(&all, &all, PathFault::Cut),
            2 => paths(&all, &all, PathFault::Hold),
            3 => paths(&all, &all, PathFault::Like(LinkModel::lan().with_loss(pick(draws, &[0.02, 0.1, 0.3])))),
            4 => paths(&[node], &[pick(draws, &others)], PathFault::Cut),
            5 => [Act::Split(vec![node], others), Act::Heal],
            6 => [Act::Pause(node), Act::Resume(node)],
            7 => [(node + 1) % nodes, pick(draws, &others)].map(|to| Act::CloseLinks { node, to }),
            _ => [Act::Crash(node), Act::Start { node, seeds: others }],
        };
        let at = start + up_to(draws, 3 * SECOND);
        let span_max = pick(draws, &[2, 4, 10]) * SECOND;
        acts.push((at, first));
        acts.push((at + SECOND / 2 + up_to(draws, span_max), last));
    }
    acts.sort_by_key(|(at, _)| *at);
    // A node that another fault has crashed cannot close its links.
    let mut is_down = vec![false; nodes];
    acts.retain(|(_, act)| {
        if let Act::Crash(node) | Act::Start { node, .. } = act {
            is_down[*node] = matches!(act, Act::Crash(_));
        }
        !matches!(act, Act::CloseLinks { node, .. } if is_down[*node])
    });
    acts
}
