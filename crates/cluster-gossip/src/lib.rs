//! Membership: which nodes are in the cluster and alive. A pure core decides it; the caller drives the core.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Swim`] is the core of one node. Create it from a [`SwimConfig`] and the node's own `types::Claim`.
//! - Tell it what happens with [`Swim::handle_link_up`], [`Swim::handle_datagram`], [`Swim::handle_request`] and
//!   [`Swim::handle_answer`], and call [`Swim::handle_timeout`] at [`Swim::next_deadline`].
//! - After each call, carry out every [`Output`] of [`Swim::poll_output`].
//! - A [`Seal`] signs and verifies gossip. Without one, the core believes every member.
//! - A [`ProbePlan`] chooses who probes whom, and a [`SharedNodeRegistry`] shares the members with other threads.
//! - A [`HealthChecker`] monitors the members of a registry by your own heartbeats, without a [`Swim`].
//! - [`traits`] has the registry and the health checker as traits, for code that is tested with mocks.
//! - The re-exports `types` and `failure` have the other types that these signatures name.

mod broadcast;
mod config;
mod digest;
mod fuzzing;
mod health;
#[doc(hidden)]
pub mod internal;
mod keys;
mod plan;
mod proof;
mod registry;
mod seal;
mod sites;
mod slots;
mod swim;
pub mod traits;
mod user_broadcasts;
mod views;
mod wire;

pub use config::{PlanKind, SwimConfig};
pub use health::{HealthChecker, HealthConfig};
#[cfg(feature = "mock")]
pub use plan::MockProbePlan;
pub use plan::{ProbePlan, RingPlan, RoundRobinPlan};
pub use proof::{CertificateTag, Proof};
pub use registry::{MemberTable, SharedNodeRegistry, Statement};
pub use seal::{Checked, NoSeal, Seal};
pub use swim::{
    ClockOffset, ForgetError, Grounds, LeaveProgress, MajorityStanding, Output, PeerInfo, Prejoined, Probing,
    RequestToken, Swim, SwimStats, Welcome,
};
pub use user_broadcasts::{BROADCAST_LEN_MAX, BroadcastError};
pub use views::{ViewChange, ViewId};
pub use wire::Vote;

/// What a node knows of its members' keys, and their limits.
pub mod member_keys {
    pub use crate::keys::{
        KEY_LEN_MAX, KEY_OVERHEAD, KeyBatch, KeyChange, KeyError, Lack, MEMBER_SIZE_MAX, MemberKeys, TOTAL_SIZE_MAX,
        VALUE_LEN_MAX,
    };
}

/// The crates below, re-exported as a whole, so that a driver needs no other dependency.
pub use {cluster_failure as failure, cluster_types as types};
