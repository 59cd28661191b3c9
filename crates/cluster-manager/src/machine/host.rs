//! The machine that a node runs on, as far as the node sees it: how it reaches its peers, where its tasks run, the wall
//! clock, and a seed for its randomness. Production uses the system's; a simulated world brings its own.

use std::sync::Arc;

use cluster_pool::resolver::{Resolver, SystemResolver};
use cluster_pool::transport::RuntimeSpawner;
use cluster_pool::{Spawner, Transport};

use super::clock::SystemWallClock;
pub(crate) use super::clock::WallClock;
use super::lifelines::Lifelines;
use super::storage::{Storage, SystemStorage};

/// What a node needs from its machine.
#[derive(Debug, Clone)]
pub struct Host {
    /// How it reaches its peers.
    pub transport: Arc<dyn Transport>,
    /// Runs its tasks.
    pub spawner: Arc<dyn Spawner>,
    /// Runs the links that carry members' messages, and the handlers of these messages; `None` for the same spawner as
    /// everything else.
    pub links: Option<Arc<dyn Spawner>>,
    /// Reports the ends of other processes; `None` for no reports, as with
    /// [`SwimConfig::lifelines`](cluster_gossip::SwimConfig::lifelines) off.
    pub lifelines: Option<Arc<dyn Lifelines>>,
    /// The wall clock.
    pub wall_clock: Arc<dyn WallClock>,
    /// Resolves names.
    pub resolver: Arc<dyn Resolver>,
    /// Stores what must outlive the process.
    pub storage: Arc<dyn Storage>,
    /// Seeds all random choices of the node: its life, its back-offs, the members it picks.
    pub seed: u64,
}

impl Host {
    /// A host for a transport on this machine: tasks on the current tokio runtime, the system's clock and randomness,
    /// and no lifelines yet.
    ///
    /// # Errors
    /// The system has no randomness.
    ///
    /// # Panics
    /// If called outside of a tokio runtime.
    pub fn system(transport: Arc<dyn Transport>) -> Result<Self, std::io::Error> {
        let mut bytes = [0; 8];
        getrandom::fill(&mut bytes).map_err(|e| std::io::Error::other(e.to_string()))?;
        let (spawner, wall_clock) = (Arc::new(RuntimeSpawner::current()), Arc::new(SystemWallClock));
        let (resolver, storage) = (Arc::new(SystemResolver), Arc::new(SystemStorage));
        let seed = u64::from_le_bytes(bytes);
        Ok(Self { transport, spawner, links: None, lifelines: None, wall_clock, resolver, storage, seed })
    }
}
