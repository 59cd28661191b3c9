//! A real node keeps looking at its seeds, in a task outside its engine. Nothing else joins two parts of a cluster whose
//! nodes have all restarted and forgotten the other part.

use std::time::Duration;

use cluster_manager::JoinSeed;

use super::{EngineWorld, SimEvent};
use crate::world::addr_of;

/// The real task's pause, once it has stopped growing.
const PAUSE: Duration = Duration::from_secs(12);

/// The seeds of one process.
#[derive(Debug, Clone)]
pub(super) struct SeedWatch {
    life: u64,
    seeds: Vec<usize>,
}

impl SeedWatch {
    pub(super) fn start(world: &mut EngineWorld, node: usize, seeds: Vec<usize>) {
        let watch = Box::new(Self { life: world.nodes[node].life(), seeds });
        world.push(world.now + PAUSE, SimEvent::LookAtSeeds { node, watch });
    }

    /// Joins through the seeds that answer and are no members. A node that is alone tries its seeds by itself.
    pub(super) fn look(self, world: &mut EngineWorld, node: usize) {
        let answers = |i: usize| world.is_running(i) && !world.is_stopped(i);
        if !world.is_running(node) || world.nodes[node].life() != self.life {
            return;
        }
        let is_reached = |seed: usize| world.paths.is_open(node, seed) && world.paths.is_open(seed, node);
        let is_new = |seed: &usize| answers(*seed) && is_reached(*seed) && world.member(node, *seed).is_none();
        let found = Vec::from_iter(self.seeds.iter().copied().filter(is_new).map(addr_of).map(JoinSeed::Addr));
        if !found.is_empty() && answers(node) && world.nodes[node].engine.swim().live_others() > 0 {
            world.nodes[node].begin_turn(world.now);
            world.nodes[node].engine.discovered(world.now, found);
            world.dispatch(node);
        }
        Self::start(world, node, self.seeds);
    }
}
