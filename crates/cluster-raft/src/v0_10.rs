//! Groups on openraft 0.10: pipelined appends, pre-vote, and a leader that hands over before it stops.
//!
//! It needs the feature `openraft-0-10`; the [crate's page](crate) shows its use. Its nodes form groups with nodes on
//! openraft 0.9 whose types have the same shape. Ids, encodings and traffic reports are those of the crate's root.

mod answering;
mod guards;
mod handover;
mod member;
mod network;
mod node;
mod pipeline;
mod runtime;
mod watch;
mod wire;

pub use network::{Network, Target};
pub use node::{RaftBuilder, RaftNode, StartError, config};
pub use runtime::Runtime;

/// The whole of openraft, in the version that this module is built on.
pub use openraft_0_10 as openraft;
