//! gRPC between the members of a cluster, and from its clients.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`serve`] offers [`Services`] on a `Cluster`.
//! - [`channel`] and [`channel_to_any`] return the [`MemberChannel`] that a generated client takes.
//! - [`client_channel`] does so for a `ConnectionManager`, which reaches the services that are [open to clients](Services::open_to_clients).

mod call;
mod client;
mod fuzzing;
#[doc(hidden)]
pub mod internal;
mod judged;
mod managed;
mod metadata;
mod opening;
mod peeked;
mod receiving;
mod replay;
mod sending;
mod server;
mod status;

use cluster_manager::Channel;

pub use client::{MemberChannel, channel, channel_to_any};
pub use managed::{ClientChannel, client_channel};
pub use server::{Services, serve};

/// The link channel that gRPC uses. Reserved: the application must not register a handler for it.
pub const CHANNEL: Channel = Channel(u16::MAX);
