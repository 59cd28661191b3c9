//! The store under drawn faults, with its history checked: `cargo xtask campaigns`.

mod disk;
mod history;
mod linearizable;
mod scheduler;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
