//! The admin interface of a node, and its start from the environment.

mod cause;
mod echo;
mod events;
#[cfg_attr(not(unix), path = "notify/elsewhere.rs")]
mod notify;
mod origin;
mod texts;

// What the `cluster` binary shares with this crate. It is no part of the API.
#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod discover;
#[doc(hidden)]
pub mod doctor;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod list;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod plain;
#[doc(hidden)]
pub mod reload;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod signals;
#[doc(hidden)]
pub mod spans;
#[doc(hidden)]
pub mod token;
