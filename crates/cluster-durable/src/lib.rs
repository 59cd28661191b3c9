//! State by key that survives crashes, and is changed once by each request.
//!
//! # Entry points
//!
//! - [`Entity`] is what you implement: a state and a handler.
//! - [`Durable`] is a group of keys: it sends requests, and serves this node's share.
//! - [`store::connect`] opens the database.
//!
#![cfg_attr(feature = "sqlite", doc = include_str!("../README.md"))]

mod attempts;
mod cache;
mod caller;
mod clock;
mod durable;
mod entity;
mod error;
mod extension;
mod format;
mod journal;
mod line;
mod owner;
mod pace;
mod planted;
mod scheduler;
mod settings;
pub mod store;
mod wire;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use durable::{Durable, Snapshot};
pub use entity::{Entity, Turn};
pub use error::DurableError;
#[cfg(feature = "planted")]
#[doc(hidden)]
pub use planted::Bug;
pub use settings::Settings;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
