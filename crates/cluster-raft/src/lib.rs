//! Consensus between the members of a cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`RaftBuilder`] starts a [`RaftNode`] on a `Cluster`, and [`config`] returns settings
//!   that suit it.
//! - [`RaftId`] and [`Runtime`] go into the declaration of your openraft types.

mod answering;
mod asking;
mod encoding;
mod failed;
mod fatal;
mod fuzzing;
mod group;
mod handover;
mod hearing;
mod id;
mod in_flight;
#[doc(hidden)]
pub mod internal;
mod mandate;
mod member;
mod network;
mod node;
mod pipeline;
mod reads;
mod runtime;
mod serving;
mod succession;
mod traffic;
mod transfer;
mod watch;
mod wire;
mod writes;

pub use encoding::{Encoding, UnreadableEntry};
pub use id::RaftId;
pub use network::{Network, Target};
pub use node::{RaftBuilder, RaftNode, StartError, config};
pub use runtime::{Runtime, SeededRng, Task, TaskError};
pub use traffic::TrafficReport;
pub use transfer::SnapshotData;
pub use writes::WriteError;

/// The whole of openraft, in the version that this crate is built on.
pub use openraft;
