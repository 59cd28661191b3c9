//! The types that all crates of the cluster fabric share: nodes, lives, incarnations, members, events.
//!
//! This crate has no clock, socket, thread or runtime. It holds one rule, the merge rule for claims
//! ([`Claim::supersedes`]), because every part of the system must agree on it.
#![doc = include_str!("../README.md")]

pub mod blame;
pub mod bus;
mod compat;
pub mod envelope;
pub mod event;
pub mod facts;
pub mod feature;
pub mod id;
pub mod incarnation;
pub mod limits;
pub mod member;
pub mod seed;
pub mod time;

pub use blame::{Blame, Blamed};
pub use bus::{Delivery, EventBus, Subscription};
pub use envelope::{Envelope, EnvelopeError};
pub use event::{Accusation, Event, EventKind, Evidence, Finding, HealthFault, JoinFailure};
pub use facts::{Facts, FactsError};
pub use feature::{Feature, Features};
pub use id::{ClusterName, IdError, NodeId};
pub use incarnation::{Incarnation, Life};
pub use member::{Claim, Member, Metadata, MetadataError, State};
pub use seed::Seed;
pub use time::Instant;
