//! What a node runs on: its host, clocks, CPU quota, disk and lifelines.

pub(crate) mod clock;
pub mod host;
pub mod lifelines;
pub(crate) mod quota;
pub mod storage;
