//! State by key that survives crashes, and is changed once by each request.
//!
//! # Entry points
//!
//! - [`Entity`] is what you implement: a state and a handler.
//! - [`Durable`] is a group of keys: it sends requests, and serves this node's share.
//! - [`Turn`] lets a handler leave messages and timers, and [`testing`] runs one without a node.
//! - `start`, with the feature `node`, starts a node from a token and a database's URL.
//! - [`store::connect`] opens the database for a node that you have started yourself.
//!
#![cfg_attr(feature = "sqlite", doc = include_str!("../README.md"))]

mod activity;
mod address;
mod arbiter;
mod attempts;
mod cache;
mod caller;
mod calls;
mod clock;
mod durable;
mod entity;
mod error;
mod extension;
mod format;
mod journal;
mod json;
mod line;
mod message_id;
mod owner;
mod pace;
mod per_store;
mod planted;
mod receipt;
mod replicas;
mod run;
mod scheduler;
mod settings;
#[cfg(feature = "node")]
mod start;
pub mod store;
pub mod testing;
#[cfg(feature = "tool")]
#[doc(hidden)]
pub mod tool;
mod trace;
mod unknown;
mod wire;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use cluster_manager::{Channel, HandlerError};
pub use durable::{Durable, Snapshot};
pub use entity::{Entity, Turn};
pub use error::DurableError;
#[cfg(feature = "planted")]
#[doc(hidden)]
pub use planted::Bug;
pub use settings::Settings;
#[cfg(feature = "node")]
pub use start::{start, start_with};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
