//! Groups on openraft 0.10: pipelined appends, pre-vote, and a leader that hands over before it stops.
//!
//! It needs the feature `openraft-0-10`; the [crate's page](crate) shows its use. Its nodes form groups with nodes on
//! openraft 0.9 whose types have the same shape. Ids, encodings and traffic reports are those of the crate's root.
//!
//! In the package `cluster-raft-stable`, this module is built on the stable release. In `cluster-raft`, it is built on
//! 0.10.0-alpha.37, and is deprecated.

#[cfg(not(openraft_stable))]
mod alpha;
mod answering;
mod handover;
mod mandate;
mod member;
mod network;
mod node;
mod pipeline;
mod runtime;
#[cfg(openraft_stable)]
mod stable;
mod watch;
pub(crate) mod wire;

#[cfg(not(openraft_stable))]
use alpha as release;
#[cfg(openraft_stable)]
use stable as release;

pub use network::{Network, Target};
pub use node::{RaftBuilder, RaftNode, StartError, config};
pub use runtime::Runtime;

/// The whole of openraft, in the version that this module is built on.
pub use openraft_0_10 as openraft;
