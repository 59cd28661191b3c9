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

mod arrival;
mod awareness;
mod backoff;
pub mod breaker;
mod config;
mod detector;
mod exit_check;
mod gap;
mod gate;
#[doc(hidden)]
pub mod internal;
mod normal;
mod phi;
mod rtt;
mod standing;
mod suspicion;
#[cfg(test)]
mod tests;

pub use awareness::LocalHealth;
pub use backoff::{Backoff, BackoffConfig, Jitter};
pub use breaker::circuit::CircuitBreaker;
pub use config::ConfigError;
#[cfg(feature = "mock")]
pub use detector::MockFailureDetector;
pub use detector::{FailureDetector, FixedTimeout};
pub use exit_check::{ExitCheck, LifelineEnd, PortProbe};
pub use phi::PhiAccrualDetector;
pub use standing::{Electorate, STANDING_MARGIN};
pub use suspicion::{Case, PauseBudget, Verdict, VoteRule, Votes};

/// The crate below, re-exported as a whole, so that a user needs no other dependency.
pub use cluster_types as types;
