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
//! - [`TestCluster`] and [`TestServer`](links::TestServer) give you links without membership.

mod assertions;
mod bounds;
mod fixtures;
mod host;
#[doc(hidden)]
pub mod internal;
mod judge;
mod later;
mod naming;
pub mod net;
mod panics;
mod picture;
pub mod play;
mod program;
mod real;
pub mod scenario;
mod shrink;
mod simulation;
mod store;
mod subscriber;
mod trace;
pub mod world;

pub use fixtures::killable::KillableNode;
pub use fixtures::links::{TestCluster, Wire};
#[cfg(feature = "mocks")]
pub use fixtures::mocks;
pub use fixtures::test_net::TestNet;
pub use fixtures::{conformance, memory};
pub use host::disk::{Disk, DiskFile};
pub use host::signal::StopSignal;
pub use program::client::SimClient;
pub use program::node::{BootError, SimNode};
pub use program::system::WorkloadEnd;
pub use real::paths::Paths;
pub use scenario::act::Act;
pub use simulation::{End, Failure, Nemesis, Simulation};
pub use store::{SimStore, StoreFault};
pub use world::engine::{EngineWorld, WorldConfig};
pub use world::stack::{StackConfig, StackWorld};

/// Nodes for tests of links: a pool, a router and peers without membership. A [`TestCluster`] has several.
pub mod links {
    pub use crate::fixtures::links::{ECHO, Killed, Script, TestNode, TestServer};
}

/// Simulated files and databases: the parts of a [`Disk`] and of a [`SimStore`].
pub mod storage {
    pub use crate::host::disk::BlockingFile;
    pub use crate::store::{StaleServer, StoreCosts, StoreServer, StoreUsage, Volume};
}

/// The crates under test, so that a test needs no further dependency to name their types.
pub use {cluster_manager as manager, cluster_pool as pool, cluster_types as types};
