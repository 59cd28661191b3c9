//! Replicated data on a declared layout.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Replicas`] reads and writes at a quorum, and creates and changes the [`Layout`].
//! - [`Replicas::store`] makes a node a [`Store`], which is told by a [`Handoff`] when to copy and when to delete.

mod control;
mod error;
mod fetch;
mod health;
#[doc(hidden)]
pub mod internal;
mod layer;
mod node;
mod operate;
mod proposer;
mod protocol;
mod replicas;
mod request;
mod routes;
mod start;
mod store;

pub use error::{ChangeError, CopyError, HandoffError, ReplicaError, StoreError};
pub use protocol::change::{Change, FirstLayout, NewStore, Plan};
pub use protocol::id::{DiskId, LayoutId};
pub use protocol::layout::{Layout, Phase};
pub use protocol::progress::{Status, StoreStatus};
pub use protocol::ring::{Ring, Slot};
pub use replicas::Replicas;
pub use store::{Copier, Handoff, KeyFilter, LAYOUT_FILE, Store};
