//! State by key that survives crashes, and is changed once by each request.
//!
#![cfg_attr(feature = "sqlite", doc = include_str!("../README.md"))]
//!
//! ## Entry points
//!
//! - [`Entity`] is what you implement: a state and a handler.
//! - [`Durable`] is a group of keys: it sends requests, and serves this node's share.
//! - [`Turn`] lets a handler leave messages and timers, and [`testing`] runs one without a node.
//! - `start`, with the feature `node`, starts a node from a token and a database's URL.
//! - [`store::connect`] opens the database for a node that you have started yourself.

mod arbiter;
mod caller;
mod durable;
mod encoding;
mod entity;
mod error;
#[doc(hidden)]
pub mod internal;
mod node;
mod owner;
mod readiness;
mod settings;
pub mod store;
mod sync;
pub mod testing;
#[cfg(feature = "tool")]
mod tool;
mod wire;

pub use durable::{Durable, Snapshot};
pub use encoding::unknown_fields::carrier::UnknownFields;
pub use entity::{Entity, Turn};
pub use error::DurableError;
#[cfg(feature = "node")]
pub use node::start::{start, start_with};
pub use readiness::StoreReadiness;
pub use settings::Settings;

pub use cluster_manager::{Channel, HandlerError};
