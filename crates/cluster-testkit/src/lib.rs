//! Tests of whole clusters in one process, with every packet reproducible from a seed.
#![doc = include_str!("../README.md")]

pub mod assertions;
mod compat;
pub mod conformance;
mod host;
pub mod judge;
mod killable;
pub mod lan;
pub mod later;
pub mod leaders;
pub mod liars;
pub mod links;
pub mod memory;
#[cfg(feature = "mocks")]
pub mod mocks;
mod naming;
pub mod net;
mod panics;
pub mod paths;
pub mod picture;
#[cfg(feature = "planted")]
pub mod planted;
pub mod play;
mod program;
pub mod relay;
pub mod returns;
pub mod scenario;
pub mod shrink;
pub mod simulation;
pub mod standings;
mod subscriber;
pub mod trace;
#[doc(hidden)]
pub mod verdicts;
pub mod world;

/// Used by this crate's macros.
#[doc(hidden)]
pub use cluster_sites as __sites;
#[doc(hidden)]
pub use inventory as __inventory;

use compat::formerly_in_scenario;
pub use host::disk::{BlockingFile, Disk, DiskFile};
pub use killable::KillableNode;
pub use links::{TestCluster, TestNode, TestServer, Wire};
pub use memory::{MemoryNet, MemoryTransport};
pub use net::LinkModel;
pub use paths::Paths;
pub use relay::Relay;
pub use scenario::{Act, Level, Scenario};
pub use simulation::{End, Nemesis, SimClient, SimNode, Simulation};
pub use trace::Trace;
pub use world::engine::{EngineWorld, WorldConfig};
pub use world::loopback::LoopbackWorld;
pub use world::stack::{StackConfig, StackWorld};
pub use world::{Reported, World};

#[doc(hidden)]
pub use {compat::engine_world, world::loopback as loopback_world, world::stack as stack_world};
