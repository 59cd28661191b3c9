//! The faults of a simulation: scheduled, or drawn from the seed.

use std::ops::Range;
use std::time::Duration;

use super::{Simulation, nemesis};
use crate::scenario::{Act, Scenario};

impl Simulation {
    /// Gives each seed random faults within this time span: their kinds, targets and times are drawn from the seed
    /// (swarm testing). At the end of the span everything is healed, and the quiet time of
    /// [`then_quiet`](Self::then_quiet) begins.
    #[must_use]
    pub fn swarm(mut self, during: Range<Duration>) -> Self {
        self = self.until_after(during.end);
        self.swarm = Some(during);
        self
    }

    /// Lets a [swarm](Self::swarm) also lose disks, make them acknowledge writes they did not keep, and tear synced
    /// data. No single replica survives these faults; a majority of them is not required to.
    #[must_use]
    pub const fn lying_disks(mut self) -> Self {
        self.lying_disks = true;
        self
    }

    /// Applies an act to the world at this time.
    #[must_use]
    pub fn at(mut self, at: Duration, act: Act) -> Self {
        let after = self.scenario.until_ms - self.scenario.steps.last().map_or(0, |step| step.at_ms);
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

    /// Pauses a node's process for this time span.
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
        let mut scenario = self.scenario.clone();
        if let Some(during) = &self.swarm {
            scenario = scenario.with_swarm(seed, during.clone());
            // The swarm and the nemesis may both have ended the same span: one heal is enough.
            scenario.steps.dedup();
        }
        if self.system.is_some() {
            // These acts need handlers that only the testkit's own nodes have.
            scenario.steps.retain(|step| !step.act.needs_our_handlers());
            if !self.lying_disks {
                scenario.steps.retain(|step| !step.act.breaks_a_disk());
            }
        }
        scenario
    }
}
