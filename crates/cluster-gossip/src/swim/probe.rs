//! Finding out whether a member answers. Probes lead to signs of life and to votes, never to a verdict.

mod direct;
mod helping;
mod indirect;
pub(super) mod policy;
pub(super) mod round;
