//! Durable state under drawn faults and loads, in simulated worlds. `cargo xtask campaigns` runs these tests.

mod backlogs;
mod durable;
mod floors;
mod scale;
mod strangers;

/// Simulated worlds run faster with this allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
