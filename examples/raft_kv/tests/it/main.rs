//! Tests of the store's parts, and of the whole store in the simulated world.

mod disk;
mod history;
mod linearizable;
mod released;
mod scheduler;
mod store;
mod upgrade;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
