//! gRPC between the members of a cluster.
//!
//! # Entry points
//!
//! - [`serve`] offers [`Services`] on a `Cluster`.
//! - [`channel`] and [`channel_to_any`] return the [`MemberChannel`] that a generated client takes.
//!
#![doc = include_str!("../README.md")]

mod call;
mod client;
mod metadata;
mod opening;
mod receiving;
mod replay;
mod sending;
mod server;
mod status;

use cluster_manager::Channel;

pub use client::{MemberChannel, channel, channel_to_any};
pub use server::{Services, serve};

/// The link channel that gRPC uses. Reserved: the application must not register a handler for it.
pub const CHANNEL: Channel = Channel(u16::MAX);
