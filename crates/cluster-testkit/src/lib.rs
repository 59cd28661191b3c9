//! Tests of whole clusters in one process, with every packet reproducible from a seed.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - A [`Simulation`] runs your program on each [`SimNode`] and your workload on a [`SimClient`], while a [`Nemesis`]
//!   injects faults.
//! - [`StackWorld`] and [`EngineWorld`] are clusters that a test drives step by step.
//! - [`TestNet`] starts whole nodes and clients inside an ordinary `#[tokio::test]` with paused time.
//! - [`TestCluster`] and [`TestServer`] give you links without membership.

pub mod assertions;
mod bounds;
mod fixtures;
mod host;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod judge;
#[doc(hidden)]
pub mod later;
mod naming;
pub mod net;
mod panics;
#[doc(hidden)]
pub mod picture;
pub mod play;
mod program;
mod real;
pub mod scenario;
#[doc(hidden)]
pub mod shrink;
pub mod simulation;
mod store;
mod subscriber;
#[doc(hidden)]
pub mod trace;
pub mod world;

// A module within a group is named by its short path, inside this crate and outside.
use fixtures::killable;
#[cfg(feature = "mocks")]
pub use fixtures::mocks;
pub use fixtures::{conformance, links, memory};
pub use real::{lan, paths, relay};

/// The crates under test, so that a test needs no further dependency to name their types.
pub use {cluster_manager as manager, cluster_pool as pool, cluster_types as types};

/// Used by this crate's macros.
#[doc(hidden)]
pub use cluster_sites as __sites;
#[doc(hidden)]
pub use inventory as __inventory;

pub use fixtures::test_net::TestNet;
pub use host::disk::{BlockingFile, Disk, DiskFile};
pub use judge::Finding;
pub use killable::KillableNode;
#[doc(inline)]
pub use links::{TestCluster, TestNode, TestServer, Wire};
#[doc(inline)]
pub use memory::{MemoryNet, MemoryTransport};
#[doc(inline)]
pub use net::LinkModel;
#[doc(inline)]
pub use paths::Paths;
#[doc(hidden)]
pub use relay::Relay;
#[doc(inline)]
pub use scenario::{Act, Level, Scenario};
#[doc(inline)]
pub use simulation::{End, Nemesis, SimClient, SimNode, Simulation};
pub use store::{SimStore, StaleServer, StoreCosts, StoreFault, StoreServer, StoreUsage, Volume};
pub use trace::Trace;
#[doc(inline)]
pub use world::engine::{EngineWorld, Traffic, Work, WorldConfig};
#[doc(hidden)]
pub use world::loopback::LoopbackWorld;
#[doc(inline)]
pub use world::stack::{StackConfig, StackWorld};
#[doc(inline)]
pub use world::{Reported, World};
