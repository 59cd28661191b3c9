//! The counters as real processes, and under faults in simulated worlds.

mod applications;
mod backlogs;
mod durable;
mod history;
mod linearizable;
mod nemesis;
mod processes;
mod scale;
mod world;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
