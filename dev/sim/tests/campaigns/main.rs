//! Campaigns on whole clusters in simulated worlds: `cargo xtask campaigns`.

mod applications;
mod clients;
mod drawing;
mod enumeration;
mod levels;
mod liars;
mod planted;
mod planted_stack;
mod regressions;
mod seeds;
mod small_clusters;
mod standings;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
