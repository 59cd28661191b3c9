//! Majority leases with fencing tokens, without I/O.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - A [`Lease`] is one process's voter and candidate, and [`LeaseConfig`] has its durations.
//! - A [`Roster`] names the voters.
//! - A driver carries each [`Packet`] to another node, and writes each [`Record`] to disk.
//! - The re-export `types` has the other types that these signatures name, such as `Instant` and `Life`.

mod agenda;
mod campaign;
mod candidate;
mod config;
mod exchange;
mod history;
mod journal;
mod lease;
mod limits;
mod line;
mod message;
#[cfg(test)]
mod model;
mod packet;
mod page;
mod part;
mod quorum;
mod recovery;
mod roster;
#[cfg(test)]
mod tests;
mod view;
mod voter;

pub use campaign::Held;
pub use config::LeaseConfig;
pub use history::Abstention;
pub use journal::{Decision, Outcome};
pub use lease::Lease;
pub use limits::{NAME_LEN_MAX, NAMES_MAX};
pub use message::{Ack, Ask, Claim, Era, Name, Record, Stamp, Status, Vote};
pub use packet::{Packet, Presence, Remark, Ticket};
pub use part::Part;
pub use recovery::{Recovery, RecoveryError};
pub use roster::{Roster, RosterError};
pub use view::View;

/// The crate below, re-exported as a whole, so that a user needs no other dependency.
pub use cluster_types as types;
