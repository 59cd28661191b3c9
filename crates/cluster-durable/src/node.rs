//! What concerns a node as a whole.
//!
//! `start` starts a node from its environment. `opening` opens a group in the store, and hands it to the owner's side.
//! Whatever several groups of a node share belongs in `state`.

pub(crate) mod opening;
#[cfg(feature = "node")]
pub(crate) mod start;
pub(crate) mod state;
