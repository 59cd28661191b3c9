//! How a node starts, and begins to serve a group.

pub(crate) mod opening;
pub(crate) mod per_store;
pub(crate) mod replicas;
#[cfg(feature = "node")]
pub(crate) mod start;
