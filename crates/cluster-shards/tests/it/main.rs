//! Shards on whole nodes, in virtual time.

mod bad_input;
mod fleet;
mod moves;
mod stuck;
