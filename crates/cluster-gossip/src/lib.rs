//! Membership: which nodes are in the cluster and alive. A pure core decides it; the caller drives the core.
#![doc = include_str!("../README.md")]

pub mod broadcast;
mod compat;
pub mod config;
mod digest;
#[doc(hidden)]
pub mod fuzzing;
pub mod health;
pub mod keys;
pub mod plan;
#[cfg_attr(not(feature = "planted"), doc(hidden))]
pub mod planted;
mod proof;
pub mod registry;
pub mod seal;
#[doc(hidden)]
pub mod sites;
mod slots;
pub mod swim;
pub mod user_broadcasts;
pub mod views;
pub mod wire;

pub use config::{PlanKind, SwimConfig};
pub use health::{HealthChecker, HealthConfig};
pub use plan::{ProbePlan, RingPlan, RoundRobinPlan};
pub use registry::{MemberTable, SharedNodeRegistry, Statement};
pub use seal::{CertificateTag, Checked, NoSeal, Proof, Seal};
pub use swim::{ForgetError, Grounds, Output, PeerInfo, Probing, RequestToken, Standing, Swim, SwimStats};
pub use user_broadcasts::{Broadcast, BroadcastError};

#[doc(hidden)]
pub use user_broadcasts as user_news;
