//! Exactly one owner for each shard.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Shards`] is a group of shards: it sends requests by key, and serves this node's share.
//! - [`Service`] is what you implement.

mod assignment;
mod caller;
mod crashes;
mod cycles;
mod error;
mod filter;
mod group;
mod hold;
#[doc(hidden)]
pub mod internal;
mod server;
mod service;
mod shards;
mod table;
mod tasks;
mod terms;
mod wire;

pub use error::ShardError;
pub use service::{Service, Shard};
pub use shards::Shards;
