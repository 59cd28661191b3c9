//! What was done to a run, as the picture shows it: processes, faults with their duration, and single events.

use serde::Serialize;

use crate::scenario::{Act, Effect, Scenario};

/// One process of a node.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Life {
    node: usize,
    from_ms: u64,
    to_ms: Option<u64>,
    end: Option<&'static str>,
}

/// A fault that lasted for a while.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Fault {
    kind: &'static str,
    label: String,
    /// The affected nodes; all nodes if empty.
    nodes: Vec<usize>,
    from_ms: u64,
    to_ms: Option<u64>,
}

/// Something that was done at a single moment.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Mark {
    at_ms: u64,
    node: Option<usize>,
    label: String,
}

pub(super) fn lives_of(scenario: &Scenario) -> Vec<Life> {
    let mut lives: Vec<Life> = Vec::new();
    for step in &scenario.steps {
        match step.act {
            Act::Start { node, .. } | Act::StartAt { node, .. } => {
                lives.push(Life { node, from_ms: step.at_ms, to_ms: None, end: None });
            }
            Act::Crash(node) => end(&mut lives, node, step.at_ms, "crash"),
            Act::Leave(node) => end(&mut lives, node, step.at_ms, "leave"),
            Act::GoAway { node, .. } => end(&mut lives, node, step.at_ms, "leave"),
            _ => {}
        }
    }
    lives
}

fn end(lives: &mut [Life], node: usize, at: u64, how: &'static str) {
    if let Some(life) = lives.iter_mut().rev().find(|life| life.node == node && life.to_ms.is_none()) {
        (life.to_ms, life.end) = (Some(at), Some(how));
    }
}

pub(super) fn faults_of(scenario: &Scenario) -> Vec<Fault> {
    let steps = &scenario.steps;
    let mut faults = Vec::new();
    for (n, step) in steps.iter().enumerate() {
        let Some((kind, label, nodes)) = fault(&step.act) else { continue };
        let end = steps[n + 1..].iter().find(|later| ends(&step.act, &later.act));
        faults.push(Fault { kind, label, nodes, from_ms: step.at_ms, to_ms: end.map(|end| end.at_ms) });
    }
    faults
}

/// The kind, description and affected nodes of an act that lasts.
fn fault(act: &Act) -> Option<(&'static str, String, Vec<usize>)> {
    let outline = act.outline();
    let nodes = outline.groups().chain(outline.nodes.iter().copied()).collect();
    match outline.effect {
        Effect::Stops(kind) | Effect::Paths(kind) | Effect::Sets(kind, true) => Some((kind, outline.label, nodes)),
        _ => None,
    }
}

/// Whether a later act ends what an earlier one began.
fn ends(act: &Act, later: &Act) -> bool {
    let outline = act.outline();
    match (outline.effect, later) {
        (Effect::Stops(_), Act::Resume(node) | Act::Crash(node)) => outline.process() == Some(*node),
        (Effect::Paths(_), Act::Mend(other)) => matches!(act, Act::Fault { id, .. } if id == other),
        (Effect::Paths(_), Act::Heal) => true,
        (Effect::Sets(..), _) => act.sets_the_same_as(later),
        _ => false,
    }
}

pub(super) fn marks_of(scenario: &Scenario) -> Vec<Mark> {
    let steps = scenario.steps.iter().map(|step| (step.at_ms, step.act.outline()));
    let single = steps.filter(|(_, outline)| matches!(outline.effect, Effect::Once | Effect::Unlinks | Effect::Sends));
    single.map(|(at_ms, outline)| Mark { at_ms, node: outline.nodes.first().copied(), label: outline.label }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::PathFault;
    use std::time::Duration;

    #[test]
    fn a_fault_lasts_until_its_own_end() {
        let s = Duration::from_secs;
        let cut = |id| Act::Fault { id, from: vec![0], to: vec![1], fault: PathFault::Cut };
        let scenario = Scenario::new("x")
            .cluster(2)
            .at(s(1), Act::Pause(1))
            .at(s(2), cut(1))
            .at(s(3), cut(2))
            .at(s(4), Act::Resume(1))
            .at(s(5), Act::Mend(2))
            .at(s(6), Act::Leave(1))
            .then_quiet(s(9));
        let spans: Vec<(&str, u64, Option<u64>)> =
            faults_of(&scenario).iter().map(|fault| (fault.kind, fault.from_ms, fault.to_ms)).collect();
        assert_eq!(spans, [("pause", 1_000, Some(4_000)), ("cut", 2_000, None), ("cut", 3_000, Some(5_000))]);
        let life = Life { node: 1, from_ms: 0, to_ms: Some(6_000), end: Some("leave") };
        assert_eq!(lives_of(&scenario)[1], life);
        assert_eq!(marks_of(&scenario), []);
    }
}
