//! What a node tells its operator: health, metrics and explanations.

pub mod explain;
pub(crate) mod health;
pub(crate) mod layers;
pub mod metrics;
