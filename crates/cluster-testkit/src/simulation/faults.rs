//! The faults of a simulation: scheduled, or drawn from the seed.

use std::ops::Range;
use std::time::Duration;

use cluster_types::Seed;

use super::{Simulation, nemesis};
use crate::scenario::{Act, Effect, Scenario, Step};

impl Simulation {
    /// Gives each seed random faults within this time span: their kinds, targets and times are drawn from the seed
    /// (swarm testing). At the end of the span everything is healed, and the quiet time of
    /// [`then_quiet`](Self::then_quiet) begins.
    ///
    /// Each call adds a time span. The simulation fails if it has only one node.
    #[must_use]
    pub fn swarm(mut self, during: Range<Duration>) -> Self {
        self = self.until_after(during.end);
        self.swarms.push(during);
        self
    }

    /// Lets a [swarm](Self::swarm) also lose disks, make them acknowledge writes they did not keep, and tear synced
    /// data. No single replica survives these faults; a majority of them is not required to.
    /// [`at`](Self::at) and a nemesis can inject them without this setting.
    #[must_use]
    pub const fn lying_disks(mut self) -> Self {
        self.lying_disks = true;
        self
    }

    /// Applies an act to the world at this time.
    ///
    /// The simulation fails if its own schedule makes the act impossible, such as a pause of a node that it has crashed.
    /// With a [system](Self::system), it also fails for [`Act::Transfer`], [`Act::Burst`], [`Act::Saturate`] and
    /// [`Act::PingPong`], which need the testkit's own handlers.
    ///
    /// An act is skipped if a swarm, a nemesis or shrinking has made it impossible, or if the program has already exited
    /// or has not yet started its node. The trace then has a line that begins with `skipped`.
    ///
    /// If the schedule has a fault of the name service, the nodes are given their seeds as names.
    #[must_use]
    pub fn at(mut self, at: Duration, act: Act) -> Self {
        let after = self.scenario.until_ms - self.scenario.steps.last().map_or(0, |step| step.at_ms);
        self.scenario.names |= matches!(act, Act::Names(Some(_)));
        self.scenario = self.scenario.at(at, act);
        self.then_quiet(Duration::from_millis(after))
    }

    /// Cuts the paths between two groups of nodes for this time span. At its end, every path is healed.
    #[must_use]
    pub fn split(
        self,
        during: Range<Duration>,
        left: impl IntoIterator<Item = usize>,
        right: impl IntoIterator<Item = usize>,
    ) -> Self {
        let split = Act::Split(left.into_iter().collect(), right.into_iter().collect());
        self.at(during.start, split).at(during.end, Act::Heal)
    }

    /// Pauses a node's process for this time span. At its end the process resumes, even if another pause overlaps it.
    #[must_use]
    pub fn pause(self, during: Range<Duration>, node: usize) -> Self {
        self.at(during.start, Act::Pause(node)).at(during.end, Act::Resume(node))
    }

    /// Crashes a node's machine and boots it again at the end of the span. The node rejoins through the node with the
    /// next number.
    #[must_use]
    pub fn restart(self, during: Range<Duration>, node: usize) -> Self {
        let again = nemesis::start_again(node, self.scenario.nodes());
        self.at(during.start, Act::Crash(node)).at(during.end, again)
    }

    /// The schedule of a seed, without the nemesis's acts.
    pub(super) fn schedule(&self, seed: u64) -> Scenario {
        let (mut scenario, mut seed) = (self.scenario.clone(), seed);
        for during in &self.swarms {
            scenario = self.add_swarm(scenario, seed, during.clone());
            // Each swarm draws other faults.
            seed = Seed::new(seed).derive("next swarm", 0).draw(0);
        }
        scenario
    }

    fn add_swarm(&self, mut scenario: Scenario, seed: u64, during: Range<Duration>) -> Scenario {
        let nodes = scenario.nodes();
        let mut swarm = Scenario::new("swarm").cluster(nodes).with_swarm(seed, during);
        swarm.steps.dedup();
        scenario.names |= swarm.names;
        let last_id = last_fault_id(&scenario);
        // The first steps start the nodes.
        for Step { at_ms, mut act } in swarm.steps.into_iter().skip(nodes).filter(|step| self.may_draw(&step.act)) {
            // The swarm must mend only its own faults.
            if let Act::Fault { id, .. } | Act::Mend(id) = &mut act {
                *id = id.wrapping_add(last_id);
            }
            scenario = scenario.at(Duration::from_millis(at_ms), act);
        }
        // The swarm and the nemesis may both have ended the same span: one heal is enough.
        scenario.steps.dedup_by(|step, before| step == before && step.act == Act::Heal);
        scenario
    }

    /// Whether a swarm may use an act. A system decides itself what its node sends, and need not survive a lying disk.
    fn may_draw(&self, act: &Act) -> bool {
        let is_unfair = act.outline().effect == Effect::Sends || (act.breaks_a_disk() && !self.lying_disks);
        self.system.is_none() || !is_unfair
    }
}

/// The highest number of a fault, or zero. A swarm numbers its faults from one.
fn last_fault_id(scenario: &Scenario) -> u32 {
    let ids = scenario.steps.iter().filter_map(|step| match step.act {
        Act::Fault { id, .. } => Some(id),
        _ => None,
    });
    ids.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::PathFault;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn a_seed_draws_the_faults_of_its_swarm_less_those_that_a_system_is_spared() {
        let plain = Simulation::new(5).restart(7 * S..9 * S, 1).swarm(5 * S..45 * S);
        let system = plain.clone().workload(|_| async {});
        for seed in 0..200 {
            let mut drawn = plain.scenario.clone().with_swarm(seed, 5 * S..45 * S);
            drawn.steps.dedup();
            assert_eq!(plain.schedule(seed), drawn);
            drawn.steps.retain(|step| !matches!(step.act, Act::Metadata { .. } | Act::Broadcast { .. }));
            assert_eq!(system.clone().lying_disks().schedule(seed), drawn);
            drawn.steps.retain(|step| !step.act.breaks_a_disk());
            assert_eq!(system.schedule(seed), drawn);
        }
    }

    #[test]
    fn a_swarm_mends_no_written_fault() {
        let cut = Act::Fault { id: 1, from: vec![0], to: vec![1], fault: PathFault::Cut };
        let simulation = Simulation::new(5).at(S, cut).swarm(5 * S..45 * S);
        let acts = Vec::from_iter((0..20).flat_map(|seed| simulation.schedule(seed).steps).map(|step| step.act));
        assert!(acts.contains(&Act::Mend(2)) && !acts.contains(&Act::Mend(1)));
    }
}
