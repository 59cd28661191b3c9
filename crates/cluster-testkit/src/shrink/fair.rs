//! Rules out smaller schedules that end too early. The judge expects agreement at the end, so a schedule that leaves
//! something broken there, or no time to recover, fails for that reason and not for the original one.

use std::collections::BTreeSet;

use crate::Act;
use crate::net::LinkModel;
use crate::scenario::{Effect, Scenario};

/// The quiet time at the end is never shortened below this.
const QUIET_MIN_MS: u64 = 30_000;

/// The state in which a schedule ends.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct End {
    quiet_ms: u64,
    /// Cuts that no act has healed.
    cuts: usize,
    faults: BTreeSet<u32>,
    stopped: BTreeSet<usize>,
    /// What was set to be faulty, by its kind and its nodes.
    faulty: BTreeSet<(&'static str, Vec<usize>)>,
    links: LinkModel,
}

impl End {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let last = scenario.steps.last().map_or(0, |step| step.at_ms);
        let mut end = Self {
            quiet_ms: scenario.until_ms.saturating_sub(last),
            cuts: 0,
            faults: BTreeSet::new(),
            stopped: BTreeSet::new(),
            faulty: BTreeSet::new(),
            links: scenario.links.clone(),
        };
        scenario.steps.iter().for_each(|step| end.note(&step.act));
        end
    }

    fn note(&mut self, act: &Act) {
        let outline = act.outline();
        match (act, outline.effect) {
            (Act::Fault { id, .. }, _) => drop(self.faults.insert(*id)),
            (Act::Mend(id), _) => drop(self.faults.remove(id)),
            (Act::Heal, _) => {
                self.cuts = 0;
                self.faults.clear();
            }
            (Act::Links(model), _) => self.links = model.clone(),
            (Act::Crash(_), _) | (_, Effect::Resumes) => drop(self.stopped.remove(&outline.nodes[0])),
            (_, Effect::Stops(_)) => drop(self.stopped.insert(outline.nodes[0])),
            (_, Effect::Paths(_)) => self.cuts += 1,
            (_, Effect::Sets(kind, true)) => drop(self.faulty.insert((kind, outline.nodes))),
            (_, Effect::Sets(kind, false)) => drop(self.faulty.remove(&(kind, outline.nodes))),
            _ => {}
        }
    }

    /// Whether a schedule with the end `other` ends as well as this one: no more is broken, and there is time to
    /// recover.
    pub(super) fn allows(&self, other: &Self) -> bool {
        other.quiet_ms >= self.quiet_ms.min(QUIET_MIN_MS)
            && other.cuts <= self.cuts
            && other.faults.len() <= self.faults.len()
            && other.stopped.len() <= self.stopped.len()
            && other.faulty.len() <= self.faulty.len()
            && (other.links == self.links || other.links == LinkModel::lan())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::PathFault;
    use std::time::Duration;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn shrinking_may_not_leave_a_fault_unhealed_or_shorten_the_quiet_period() {
        let fault = Act::Fault { id: 7, from: vec![0], to: vec![1], fault: PathFault::Cut };
        let pairs = [
            (Act::Split(vec![0], vec![1]), Act::Heal),
            (fault, Act::Mend(7)),
            (Act::Pause(1), Act::Resume(1)),
            (Act::Disk { node: 0, slow_by_ms: 0, full: true }, Act::Disk { node: 0, slow_by_ms: 0, full: false }),
            (Act::Drift { node: 1, ppm: 9 }, Act::Drift { node: 1, ppm: 0 }),
            (Act::Links(LinkModel::wan()), Act::Links(LinkModel::lan())),
        ];
        for (begins, ends) in pairs {
            let whole = Scenario::new("x").cluster(2).at(S, begins.clone()).at(2 * S, ends);
            let whole = End::of(&whole.then_quiet(60 * S));
            let without_end = Scenario::new("x").cluster(2).at(S, begins.clone());
            assert!(!whole.allows(&End::of(&without_end.clone().then_quiet(60 * S))), "{begins:?} lasts");
            let none = Scenario::new("x").cluster(2);
            assert!(whole.allows(&End::of(&none.clone().then_quiet(30 * S))), "without {begins:?}");
            assert!(!whole.allows(&End::of(&none.then_quiet(29 * S))), "too short");
            assert!(End::of(&without_end.clone().then_quiet(S)).allows(&End::of(&without_end.then_quiet(S))));
        }
    }
}
