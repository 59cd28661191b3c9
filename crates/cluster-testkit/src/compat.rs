//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.

use std::sync::Arc;

use cluster_pool::StreamServer;

use crate::{EngineWorld, Simulation, StackWorld};

/// The name in version 0.1 of [`world::engine`](crate::world::engine).
pub mod engine_world {
    pub use crate::world::engine::{EngineWorld, Traffic, WorldConfig};
    pub use crate::world::{Reported, index_of, name_of};
}

/// What `scenario` held in version 0.1. That module only passes it on, and uses none of it.
pub(crate) mod formerly_in_scenario {
    #[doc(hidden)]
    pub use crate::World as Stage;
    #[doc(hidden)]
    pub use crate::judge::Finding;
    #[doc(hidden)]
    pub use crate::play::{Outcome, play, run, run_configured, run_traced};
    use crate::{Scenario, StackConfig};

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `play::stack_config`")]
    #[doc(hidden)]
    #[must_use]
    pub fn stack_config(scenario: &Scenario) -> StackConfig {
        crate::play::stack_config(scenario, None)
    }
}

impl EngineWorld {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `event_count`")]
    #[must_use]
    pub const fn happenings(&self) -> u64 {
        self.event_count()
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `is_converged`")]
    #[must_use]
    pub fn everybody_knows_everybody(&self) -> bool {
        self.is_converged()
    }

    /// Sets the share of packets that every path loses.
    #[deprecated(since = "0.2.0", note = "use `set_links`")]
    pub const fn set_loss(&mut self, loss: f64) {
        self.links_mut().loss = loss;
    }
}

impl StackWorld {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `is_converged`")]
    #[must_use]
    pub fn everybody_knows_everybody(&self) -> bool {
        self.is_converged()
    }
}

impl Simulation {
    /// Sets what serves the streams of each process, given the index of its node.
    #[deprecated(since = "0.2.0", note = "build the router inside `Simulation::system`")]
    #[must_use]
    pub fn serve(mut self, make: impl Fn(usize) -> Arc<dyn StreamServer> + Send + Sync + 'static) -> Self {
        self.serve = Some(Arc::new(make));
        self
    }
}
