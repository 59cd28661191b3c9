//! A whole store on whole nodes, mostly in virtual time.

mod campaign;
mod changes;
mod costs;
mod db;
mod directory;
mod fleet;
mod guards;
mod losses;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
