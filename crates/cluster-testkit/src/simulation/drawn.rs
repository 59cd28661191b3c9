//! Simulations whose size, system and checks differ from seed to seed.

use std::sync::Arc;

use super::Simulation;

pub(super) type Draw = Arc<dyn Fn(u64) -> Simulation + Send + Sync>;

impl Simulation {
    pub(super) fn of_seed(&self, seed: u64) -> Self {
        self.draw.as_ref().map_or_else(|| self.clone(), |draw| draw(seed).named(&self.scenario.name))
    }
}

/// What the project's own campaigns need of [`Simulation`].
pub trait SimulationInternals {
    /// Runs the simulation that `draw` makes for each seed. Set only the name and the seeds on the result.
    #[must_use]
    fn drawn(draw: impl Fn(u64) -> Self + Send + Sync + 'static) -> Self;
}

impl SimulationInternals for Simulation {
    fn drawn(draw: impl Fn(u64) -> Self + Send + Sync + 'static) -> Self {
        Self { draw: Some(Arc::new(draw)), ..Self::new(1) }
    }
}
