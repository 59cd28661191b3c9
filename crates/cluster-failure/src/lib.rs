//! Pure decisions: from evidence and `now` to a verdict, a timeout or a delay.
#![doc = include_str!("../README.md")]

pub mod arrival;
pub mod awareness;
pub mod backoff;
pub mod breaker;
mod compat;
pub mod config;
pub mod detector;
pub mod exit_check;
pub mod gap;
pub mod gate;
pub mod lease;
mod normal;
pub mod phi;
#[doc(hidden)]
pub mod planted;
pub mod rtt;
pub mod standing;
pub mod suspicion;

pub use arrival::ArrivalWindow;
pub use awareness::LocalHealth;
pub use backoff::{Backoff, BackoffConfig, Jitter};
pub use breaker::{BreakerConfig, BreakerState, CircuitBreaker};
#[expect(deprecated, reason = "the path of version 0.1")]
#[doc(hidden)]
pub use compat::DeathWatch;
pub use config::ConfigError;
pub use detector::{FailureDetector, FixedTimeout};
pub use exit_check::{ExitCheck, LifelineEnd, PortProbe};
pub use gap::GapRule;
pub use gate::DialGate;
pub use phi::PhiAccrualDetector;
pub use rtt::RttEstimator;
pub use standing::{Electorate, STANDING_MARGIN};
pub use suspicion::{Case, PauseBudget, Verdict, VoteRule, Votes};
