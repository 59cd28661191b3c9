//! A key-value store that survives the loss of nodes.
//!
//! - [`change`]: the changes in the log;
//! - [`store`]: the data on the disk;
//! - [`leading`]: batches of reads and writes;
//! - [`consensus`]: the Raft group;
//! - [`node`]: a member of the cluster and of its Raft group;
//! - [`client`]: a client that speaks the [`protocol`];
//! - [`scheduler`]: a job that one node runs at a time.

pub mod change;
pub mod client;
pub mod consensus;
pub mod leading;
pub mod node;
pub mod protocol;
pub mod scheduler;
pub mod store;

/// Any error that ends a program.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
