//! The admin interface of a node, and its start from the environment.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Node::from_env`] starts a node with the agent's settings, and [`Node::run`] runs it until it is told to stop.
//! - [`Admin::builder`] gives the admin interface to a node that you have started yourself.
//! - [`Probes`] mounts the probes and metrics in your own server.
//! - [`init_logging`] logs as the agent does.

mod admin;
mod agent;
mod audience;
mod calls;
mod cause;
mod cli;
mod discover;
mod doctor;
mod echo;
mod error;
mod events;
mod failure;
mod interface;
#[doc(hidden)]
pub mod internal;
mod keys;
mod list;
mod logging;
mod node;
#[cfg_attr(not(unix), path = "notify/elsewhere.rs")]
mod notify;
mod origin;
mod own_address;
mod plain;
mod reload;
mod settings;
mod signals;
mod spans;
mod texts;
mod token;

pub use cli::Role;
pub use error::Error;
pub use interface::{Admin, AdminBuilder, Probes};
pub use node::Node;

/// Installs the agent's `tracing` subscriber, which writes to standard error and never blocks. `CLUSTER_LOG` and
/// `CLUSTER_LOG_FORMAT` configure it, `cluster log` changes its levels, and `cluster debug` saves its latest lines.
///
/// Without `CLUSTER_LOG`, it has the application's events and spans from `info` up. Of this library and its dependencies it
/// has the warnings, and the node's start and stop.
///
/// # Errors
/// One of the variables is invalid, or the process has a subscriber already.
pub fn init_logging() -> Result<(), Error> {
    logging::start().map_err(Error)
}
