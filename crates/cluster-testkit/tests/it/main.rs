//! Tests of the testkit itself.

mod mocks;
mod recovery;
mod simulation;
mod systems;
mod test_net;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
