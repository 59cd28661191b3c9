//! Consensus between the members of a cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`RaftBuilder`] starts a [`RaftNode`] on a `Cluster`, and [`config`] returns settings
//!   that suit it.
//! - [`RaftId`] and [`Runtime`] go into the declaration of your openraft types.
//! - These are for openraft 0.9. The module `v0_10` has the builder, node, settings and runtime for 0.10.

mod answering;
mod asking;
mod consensus;
mod encoding;
mod failed;
#[doc(hidden)]
pub mod fuzzing;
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
#[cfg(feature = "openraft-0-10")]
pub mod v0_10;
mod wire;

pub use consensus::SnapshotData;
pub use encoding::{Encoding, UnreadableEntry};
pub use id::RaftId;
pub use network::{Network, Target};
pub use node::{RaftBuilder, RaftNode, StartError, config};
pub use runtime::{Draws, Runtime, Task, TaskError};
pub use traffic::TrafficReport;

/// The whole of openraft 0.9, which the items at this crate's root are built on.
pub use openraft;
