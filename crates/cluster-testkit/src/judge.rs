//! The judge: compares what the nodes reported with what really happened.
//!
//! The schedule says which processes were running or stopped and which paths were open (`truth`). From this follows
//! which nodes could hear each other, and when (`reach`). The reports of the nodes (`history`, `links`) are checked
//! against it, with one check per promise. The `oracle` goes by the packets that were really read instead.

mod checks;
mod deliveries;
mod down_members;
mod expiry;
mod finding;
mod history;
mod links;
mod locks;
mod merges;
mod oracle;
mod packets;
mod reach;
mod span;
mod truth;
mod verdicts;
mod views;
mod votes;

pub(crate) use checks::{Checkers, check, check_all, excuse_closing_links};
pub use finding::Finding;
