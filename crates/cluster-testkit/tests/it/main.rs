//! Tests of the testkit itself.

mod asked_faults;
mod extremes;
mod fault_table;
mod kills;
mod mocks;
mod recovery;
mod reports;
mod restarts;
mod simulation;
mod stopping;
mod stored;
mod successors;
mod systems;
mod test_net;
mod test_net_faults;
#[cfg(feature = "mocks")]
mod traits;
mod values;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
