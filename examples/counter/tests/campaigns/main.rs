//! The counters as real processes, and under faults in simulated worlds.

mod applications;
mod linearizable;
mod processes;
mod scale;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
