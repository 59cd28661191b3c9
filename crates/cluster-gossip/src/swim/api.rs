//! The public methods of the core, by subject.

pub(super) mod explaining;
mod inbound;
mod links;
mod own;
mod timeouts;
