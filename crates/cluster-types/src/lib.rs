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

#[doc(hidden)]
pub mod blame;
#[doc(hidden)]
pub mod bus;
#[doc(hidden)]
pub mod envelope;
#[doc(hidden)]
pub mod event;
#[doc(hidden)]
pub mod facts;
#[doc(hidden)]
pub mod feature;
#[doc(hidden)]
pub mod id;
#[doc(hidden)]
pub mod incarnation;
pub mod limits;
#[doc(hidden)]
pub mod member;
#[doc(hidden)]
pub mod seed;
#[doc(hidden)]
pub mod sync;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod time;

pub use blame::{Blame, Blamed};
#[doc(hidden)]
pub use bus::EventBus;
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
