//! The store under drawn faults, with its history checked: `cargo xtask campaigns`.

#[path = "../it/disk.rs"]
mod disk;
mod history;
mod linearizable;
mod upgrade;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
