//! Consensus between the members of a cluster.
#![doc = include_str!("../README.md")]

mod encoding;
mod failed;
mod group;
mod hearing;
mod id;
mod in_flight;
mod network;
mod node;
mod runtime;
mod serving;
mod succession;
mod traffic;
mod transfer;
mod wire;

pub use encoding::Encoding;
pub use id::RaftId;
pub use network::{Network, Target};
pub use node::{RaftBuilder, RaftNode, StartError, config};
pub use runtime::{Draws, Runtime, Task, TaskError};
pub use traffic::TrafficReport;
pub use transfer::SnapshotData;

/// The whole of openraft, in the version that this crate is built on.
pub use openraft;
