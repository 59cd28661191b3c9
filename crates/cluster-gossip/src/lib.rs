//! Membership: which nodes are in the cluster and alive. A pure core decides it; the caller drives the core.
#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod broadcast;
mod compat;
#[doc(hidden)]
pub mod config;
mod digest;
#[doc(hidden)]
pub mod fuzzing;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod planted;
mod proof;
#[doc(hidden)]
pub mod registry;
#[doc(hidden)]
pub mod seal;
#[doc(hidden)]
pub mod sites;
mod slots;
#[doc(hidden)]
pub mod swim;
#[doc(hidden)]
pub mod user_broadcasts;
#[doc(hidden)]
pub mod views;
#[doc(hidden)]
pub mod wire;

#[doc(hidden)]
pub use config::PlanKind;
pub use config::SwimConfig;
pub use health::{HealthChecker, HealthConfig};
#[doc(hidden)]
pub use plan::{ProbePlan, RingPlan, RoundRobinPlan};
#[doc(hidden)]
pub use registry::Statement;
pub use registry::{MemberTable, SharedNodeRegistry};
#[doc(hidden)]
pub use seal::{CertificateTag, Checked, NoSeal, Proof, Seal};
pub use swim::{ForgetError, Grounds, Probing, Swim, SwimStats};
#[doc(hidden)]
pub use swim::{Output, PeerInfo, RequestToken, Standing};
#[doc(hidden)]
pub use user_broadcasts::Broadcast;
pub use user_broadcasts::BroadcastError;

#[doc(hidden)]
pub use user_broadcasts as user_news;
