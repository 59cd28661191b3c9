//! What a node runs on: its host, clocks, CPU quota, disk and lifelines.

pub(crate) mod clock;
pub(crate) mod host;
pub(crate) mod lifelines;
pub(crate) mod quota;
pub(crate) mod storage;
