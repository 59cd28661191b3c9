//! Four typical systems built on a cluster, each in one file and tested in the simulated world (`tests/it`).
//!
//! `cargo run -p systems` runs the first three in one process. The programs `orders_v1` and `orders_v2` show a message
//! type that changes between versions.

pub mod cache;
pub mod pubsub;
pub mod scheduler;
pub mod sequences;

/// Any error while a system starts or runs.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
