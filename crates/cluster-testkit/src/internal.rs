//! What only the project's own simulator needs. It is exempt from semver.

use cluster_types::Instant;

use crate::world::engine::EngineWorld;

pub use crate::scenario::swarm::{faults as swarm_faults, faults_up_to as swarm_faults_up_to, links as swarm_links};

/// Handles the world's next event if there is one by `until`, and otherwise advances the time to that.
pub fn run_one(world: &mut EngineWorld, until: Instant) -> bool {
    world.run_one(until)
}

/// Whether a liar in this world vouches for every member that it is asked to probe.
pub fn liar_covers_up(world: &EngineWorld) -> bool {
    world.liar_covers_up()
}
