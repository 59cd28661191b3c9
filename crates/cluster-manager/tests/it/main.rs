//! The public API over real QUIC on loopback, engines and whole nodes in simulated worlds, and units with mocks.

mod asking;
mod balance;
mod blocked;
mod breaker;
mod calls;
mod client_access;
mod clocks;
mod discovery;
mod down_members;
mod early_leaves;
mod engine;
mod events;
mod extremes;
mod failed_members;
mod features;
mod first_join;
mod following;
mod handle;
mod isolation;
mod kernels;
mod keys;
mod leaders;
mod leaving;
mod live;
mod lives;
mod majorities;
mod member_list;
mod messages;
mod metadata;
mod mocked_lifelines;
mod mocked_manager;
mod observed;
mod observers;
mod only_seed;
mod origins;
mod quorums;
mod readiness;
mod refused;
mod rejoining;
mod released;
mod restarts;
mod roles;
mod simulated_keys;
mod small_clusters;
mod stack;
mod standings;
mod stateless_voters;
mod token;
mod typed;
mod versions;
mod worst;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
