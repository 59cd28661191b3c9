//! What only the project's own simulator, tests and macros need. It is exempt from semver.

use cluster_types::Instant;

use crate::world::engine::EngineWorld;

pub use cluster_sites::internal::{Kind as SiteKind, Site};
pub use inventory;

pub use crate::fixtures::links::{Listening, transport_over_tcp};
pub use crate::naming::{index_of, name_of};
pub use crate::play::traced::run_traced;
pub use crate::real::relay::Relay;
pub use crate::scenario::saved::Saved;
pub use crate::scenario::swarm::{faults as swarm_faults, faults_up_to as swarm_faults_up_to, links as swarm_links};
pub use crate::simulation::SEED_VARIABLE;
pub use crate::simulation::drawn::SimulationInternals;
pub use crate::world::engine::leases::EngineWorldInternals;
pub use crate::world::loopback::LoopbackWorld;

pub mod assertions {
    pub use crate::assertions::{Kind, Registered, Seen, catalogue, seeds_needed};
}

pub mod lan {
    pub use crate::real::lan::{Lan, NO_UDP_VARIABLE, run};
}

pub mod later {
    pub use crate::later::{FIELD, facts};
}

pub mod picture {
    pub use crate::picture::page;
}

pub mod shrink {
    pub use crate::shrink::{Attempts, Size, file_name, smallest, units};
}

pub mod trace {
    pub use crate::trace::CHECKPOINT_EVERY;
}

/// Handles the world's next event if there is one by `until`, and otherwise advances the time to that.
pub fn run_one(world: &mut EngineWorld, until: Instant) -> bool {
    world.run_one(until)
}

/// Whether a liar in this world vouches for every member that it is asked to probe.
pub fn liar_covers_up(world: &EngineWorld) -> bool {
    world.liar_covers_up()
}

#[doc(hidden)]
#[macro_export]
macro_rules! __site {
    ($kind:ident, $held:expr, $name:literal) => {{
        static SITE: $crate::internal::Site =
            $crate::internal::Site::new($crate::internal::SiteKind::$kind, $name, (file!(), line!()), module_path!());
        $crate::internal::inventory::submit! { $crate::internal::assertions::Registered(&SITE) }
        SITE.note($held);
    }};
}
