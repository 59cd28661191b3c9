//! The evidence of how this node stands with the others. `probe/standing.rs` gathers it.

pub(super) mod newcomers;
pub(super) mod quorum;
