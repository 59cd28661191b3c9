//! Pure decisions: from evidence and `now` to a verdict, a timeout or a delay.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`PhiAccrualDetector`] is a [`FailureDetector`] that learns the rhythm of heartbeats.
//! - [`PauseBudget`] turns the votes and the silence in a [`Case`] into a [`Verdict`].
//! - [`ExitCheck`] decides whether a closed connection means that a process has ended.
//! - [`Backoff`] spaces out retries, and [`CircuitBreaker`] stops calls to a peer that keeps failing.
//! - The re-export `types` has the other types that these signatures name, such as `Instant` and `Seed`.

#[doc(hidden)]
pub mod arrival;
#[doc(hidden)]
pub mod awareness;
#[doc(hidden)]
pub mod backoff;
pub mod breaker;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod detector;
#[doc(hidden)]
pub mod exit_check;
#[doc(hidden)]
pub mod gap;
#[doc(hidden)]
pub mod gate;
mod normal;
#[doc(hidden)]
pub mod phi;
#[doc(hidden)]
pub mod rtt;
#[doc(hidden)]
pub mod standing;
#[doc(hidden)]
pub mod suspicion;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use arrival::ArrivalWindow;
pub use awareness::LocalHealth;
pub use backoff::{Backoff, BackoffConfig, Jitter};
#[doc(inline)]
pub use breaker::{BreakerConfig, BreakerState, CircuitBreaker};
pub use config::ConfigError;
#[cfg(feature = "mock")]
pub use detector::MockFailureDetector;
pub use detector::{FailureDetector, FixedTimeout};
pub use exit_check::{ExitCheck, LifelineEnd, PortProbe};
#[doc(hidden)]
pub use gap::GapRule;
#[doc(hidden)]
pub use gate::DialGate;
pub use phi::PhiAccrualDetector;
#[doc(hidden)]
pub use rtt::RttEstimator;
pub use standing::{Electorate, STANDING_MARGIN};
pub use suspicion::{Case, PauseBudget, Verdict, VoteRule, Votes};

/// The crate below, re-exported as a whole, so that a user needs no other dependency.
pub use cluster_types as types;
