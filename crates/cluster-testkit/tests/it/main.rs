//! Tests of the testkit itself, and campaigns on whole clusters in simulated worlds.

mod enumeration;
mod levels;
mod liars;
mod mocks;
mod planted;
#[cfg(feature = "planted")]
mod planted_stack;
mod regressions;
mod seeds;
mod simulation;
mod standings;
mod systems;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
