//! At the end, running nodes that list the same processes must have the same metadata for those that are down too.

use std::collections::BTreeMap;

use cluster_types::{Member, Metadata, NodeId, State};

use super::finding::{Finding, Findings};
use super::truth::Truth;
use crate::scenario::{Act, Scenario};
use crate::world::{World, metadata, name_of};

pub(super) const METADATA: &str = "the same view has the same metadata";

pub(super) fn check(scenario: &Scenario, truth: &Truth, world: &impl World, findings: &mut Findings) {
    let last_metadata = |act: &Act| match act {
        Act::Metadata { node, zone, version } => Some((name_of(*node), metadata(zone, *version))),
        _ => None,
    };
    let last: BTreeMap<NodeId, Metadata> = scenario.steps.iter().filter_map(|step| last_metadata(&step.act)).collect();
    // The first node with each view, and its members.
    let mut views: BTreeMap<Vec<_>, (usize, Vec<Member>)> = BTreeMap::new();
    for by in (0..truth.nodes()).filter(|&node| truth.runs(node, truth.until)) {
        let Some(mut members) = world.members(by) else { continue };
        members.retain(|member| member.state() != State::Left);
        let process = |member: &Member| (member.node().clone(), member.claim.life, member.state() == State::Failed);
        let view = members.iter().map(process).collect();
        let Some((first, firsts)) = views.get(&view) else {
            views.insert(view, (by, members));
            continue;
        };
        let differing = members.iter().zip(firsts).filter(|(own, firsts)| own.metadata != firsts.metadata);
        for (own, firsts) in differing.filter(|(own, _)| !own.state().is_live()) {
            // A member may have announced a later version that it gave to nobody. Then no node can fetch any.
            if last.get(own.node()).is_some_and(|last| [&own.metadata, &firsts.metadata].contains(&last)) {
                let (node, own, firsts) = (own.node(), &own.metadata, &firsts.metadata);
                let what = format!("node {by} has {own:?} for {node}, and node {first} has {firsts:?}");
                findings.add(Finding::new(METADATA, what).at(truth.until).by(by));
            }
        }
    }
}
