//! Tests of the store's parts, and of the whole store in the simulated world.

#[expect(dead_code, reason = "only the campaigns plant a faulty disk")]
mod disk;
mod released;
mod scheduler;
mod store;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
