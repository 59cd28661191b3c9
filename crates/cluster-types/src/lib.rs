//! The types that all crates of the cluster fabric share.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`NodeId`] names a node, [`Life`] one run of its process, and [`Incarnation`] orders what it says about itself.
//! - A [`Claim`] is a membership update, and [`Claim::supersedes`] is the rule by which all nodes merge them.
//! - A [`Member`] is the record of a node, with its [`State`] and [`Metadata`].
//! - An [`Event`] reports a change, and arrives through a [`Subscription`].
//! - [`Instant`] and [`Seed`] bring time and randomness into the sans-IO crates.

mod blame;
mod bus;
mod envelope;
mod event;
mod facts;
mod feature;
mod id;
mod incarnation;
#[doc(hidden)]
pub mod internal;
pub mod limits;
mod member;
mod seed;
mod sync;
#[cfg(test)]
mod tests;
mod time;

pub use blame::{Blame, Blamed};
pub use bus::{Delivery, Empty, Subscription};
pub use envelope::{Envelope, EnvelopeError};
pub use event::{Accusation, Event, EventKind, Evidence, Finding, HealthFault, JoinFailure};
pub use facts::{Facts, FactsError};
pub use feature::{Feature, Features};
pub use id::{ClusterName, IdError, NodeId};
pub use incarnation::{Incarnation, Life};
pub use member::{Claim, Member, Metadata, MetadataError, State};
pub use seed::{Rng, Seed};
pub use time::Instant;
