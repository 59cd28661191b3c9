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
mod server;
mod service;
mod shards;
mod table;
mod tasks;
mod terms;
mod wire;

#[doc(hidden)]
pub use wire::check_wire;

pub use error::ShardError;
#[doc(hidden)]
pub use filter::ServerFilter;
#[doc(hidden)]
pub use hold::RequestHold;
pub use service::{Service, Shard};
pub use shards::Shards;
