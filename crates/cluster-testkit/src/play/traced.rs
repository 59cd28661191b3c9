//! Plays a scenario with a trace that the caller has made.

use cluster_manager::{ClusterConfig, Profile};

use super::{Outcome, play, stack_config};
use crate::scenario::{Level, Scenario};
use crate::trace::Trace;
use crate::world::engine::{EngineWorld, WorldConfig};
use crate::world::loopback::LoopbackWorld;
use crate::world::stack::StackWorld;

/// Like [`run`](super::run), but writes to the caller's trace. At L1 it includes packets.
#[must_use]
pub fn run_traced(scenario: &Scenario, level: Level, seed: u64, trace: Trace) -> Outcome {
    match level {
        Level::L0 => {
            let config = ClusterConfig::new(Profile::Lan);
            let _storm = scenario.storm.then(|| cluster_sites::storm(seed));
            let world = WorldConfig { swim: config.swim, links: scenario.links.clone() };
            play(scenario, EngineWorld::new(world, seed).with_lifelines(scenario.lifelines))
        }
        Level::L1 => play(scenario, StackWorld::with_trace(stack_config(scenario, None), seed, trace)),
        Level::L2 => play(scenario, LoopbackWorld::new(Profile::Lan)),
    }
}
