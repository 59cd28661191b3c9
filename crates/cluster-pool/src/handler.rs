//! Handlers.

pub mod context;
pub(crate) mod delivery_log;
pub(crate) mod inbox;
pub(crate) mod panics;
pub(crate) mod placement;
pub(crate) mod spawned;
mod threads;
pub(crate) mod traits;
