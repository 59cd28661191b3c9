//! Which steps of a schedule belong together, and what the schedule becomes without one of its nodes.

use crate::Act;
use crate::scenario::{Effect, Scenario, Step};

/// The indices of steps that belong together, in order.
pub(super) type Unit = Vec<usize>;

/// Groups all steps except the first start of each node. Each group holds the indices of steps that belong together.
pub fn units(scenario: &Scenario) -> Vec<Vec<usize>> {
    let steps = &scenario.steps;
    let mut started = vec![false; scenario.nodes()];
    let mut taken = vec![false; steps.len()];
    for (n, step) in steps.iter().enumerate() {
        if let Act::Start { node, .. } = step.act {
            taken[n] = !std::mem::replace(&mut started[node], true);
        }
    }
    let mut units = Vec::new();
    for n in 0..steps.len() {
        if std::mem::replace(&mut taken[n], true) {
            continue;
        }
        let mut unit = vec![n];
        let ends: Vec<usize> =
            (n + 1..steps.len()).filter(|m| !taken[*m] && goes_with(&steps[n], &steps[*m])).collect();
        let (first, beside): (Vec<usize>, Vec<usize>) = ends.into_iter().partition(|m| is_end(&steps[*m].act));
        // What is done at the same moment, and the first end after it.
        for m in beside.into_iter().chain(first.into_iter().take(1)) {
            taken[m] = true;
            unit.push(m);
        }
        unit.sort_unstable();
        units.push(unit);
    }
    units
}

fn is_end(act: &Act) -> bool {
    matches!(act.outline().effect, Effect::Starts | Effect::Resumes | Effect::Mends | Effect::Sets(_, false))
}

/// Whether a later step belongs to an earlier one, as its end or as another part of it.
fn goes_with(step: &Step, later: &Step) -> bool {
    let (first, second) = (step.act.outline(), later.act.outline());
    match (&step.act, &later.act, first.effect, second.effect) {
        (Act::Crash(node), Act::Wipe(other), ..) => node == other && step.at_ms == later.at_ms,
        (Act::Fault { id, .. }, Act::Mend(other), ..) => id == other,
        (.., Effect::Ends, Effect::Starts) | (.., Effect::Stops(_), Effect::Resumes) => first.nodes == second.nodes,
        (.., Effect::Sets(_, true), Effect::Sets(_, false)) => step.act.sets_the_same_as(&later.act),
        _ => false,
    }
}

/// The schedule without some of its units.
pub(super) fn without(scenario: &Scenario, out: &[Unit]) -> Scenario {
    let gone = |n: &usize| out.iter().any(|unit| unit.contains(n));
    let steps = scenario.steps.iter().enumerate().filter(|(n, _)| !gone(n)).map(|(_, step)| step.clone());
    Scenario { steps: steps.collect(), ..scenario.clone() }
}

/// The schedule without some nodes, which must be given from the last to the first.
pub(super) fn without_nodes(scenario: &Scenario, gone: &[usize]) -> Scenario {
    gone.iter().fold(scenario.clone(), |scenario, gone| without_node(&scenario, *gone))
}

/// The schedule without one node. The nodes after it move up by one.
fn without_node(scenario: &Scenario, gone: usize) -> Scenario {
    let steps = scenario.steps.iter().filter_map(|step| {
        let act = Renumber(gone).act(&step.act)?;
        Some(Step { at_ms: step.at_ms, act })
    });
    Scenario { steps: steps.collect(), ..scenario.clone() }
}

/// Renumbers the nodes after one of them was removed.
struct Renumber(usize);

impl Renumber {
    const fn one(&self, node: usize) -> Option<usize> {
        if node == self.0 {
            None
        } else if node > self.0 {
            Some(node - 1)
        } else {
            Some(node)
        }
    }

    fn all(&self, nodes: &[usize]) -> Vec<usize> {
        nodes.iter().filter_map(|node| self.one(*node)).collect()
    }

    /// `None` if the act means nothing without that node.
    fn act(&self, act: &Act) -> Option<Act> {
        let mut renumbered = act.clone();
        let row = renumbered.row();
        for node in row.nodes {
            *node = self.one(*node)?;
        }
        let mut is_emptied = false;
        for list in row.lists {
            let left = self.all(list);
            is_emptied |= left.is_empty() && !list.is_empty();
            *list = left;
        }
        match &mut renumbered {
            // A node that has lost its only seed joins through the first node.
            Act::Start { node: 1.., seeds } | Act::StartAt { node: 1.., seeds, .. } if is_emptied => seeds.push(0),
            Act::Fault { .. } if is_emptied => return None,
            _ => {}
        }
        Some(renumbered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::PathFault;
    use std::time::Duration;

    const S: Duration = Duration::from_secs(1);

    fn schedule() -> Scenario {
        let fault = |id| Act::Fault { id, from: vec![0], to: vec![1, 2], fault: PathFault::Cut };
        Scenario::new("x")
            .cluster(3)
            .at(10 * S, Act::Crash(1))
            .at(10 * S, Act::Wipe(1))
            .at(11 * S, fault(7))
            .at(12 * S, Act::Start { node: 1, seeds: vec![2] })
            .at(13 * S, Act::Pause(2))
            .at(14 * S, Act::Mend(7))
            .at(15 * S, Act::Resume(2))
            .at(16 * S, Act::CloseLinks { node: 0, to: 1 })
            .at(17 * S, Act::Disk { node: 0, slow_by_ms: 0, full: true })
            .at(18 * S, Act::Disk { node: 1, slow_by_ms: 0, full: false })
            .at(19 * S, Act::Disk { node: 0, slow_by_ms: 0, full: false })
            .then_quiet(S)
    }

    #[test]
    fn related_steps_form_one_unit() {
        assert_eq!(units(&schedule()), [vec![3, 4, 6], vec![5, 8], vec![7, 9], vec![10], vec![11, 13], vec![12]]);
    }

    #[test]
    fn without_a_node_the_others_move_up() {
        let two = without_node(&schedule(), 1);
        assert_eq!(two.check(), Ok(()));
        assert_eq!(two.nodes(), 2);
        let acts: Vec<String> = two.steps.iter().map(|step| format!("{:?}", step.act)).collect();
        assert_eq!(
            acts[1..],
            [
                "Start { node: 1, seeds: [0] }",
                "Fault { id: 7, from: [0], to: [1], fault: Cut }",
                "Pause(1)",
                "Mend(7)",
                "Resume(1)",
                "Disk { node: 0, slow_by_ms: 0, full: true }",
                "Disk { node: 0, slow_by_ms: 0, full: false }",
            ]
        );
        let first = without_node(&schedule(), 0);
        assert_eq!(first.check(), Ok(()));
        // A node that joined through the removed first node joins through the new first node.
        assert_eq!(format!("{:?}", first.steps[1].act), "Start { node: 1, seeds: [0] }");
    }
}
