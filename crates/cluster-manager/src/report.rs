//! What a node tells its operator: health, metrics and explanations.

pub mod explain;
pub mod health;
pub mod layers;
pub mod metrics;
