//! Tests of whole clusters in simulated worlds.

mod breaker;
mod clients;
mod clocks;
mod engine;
mod enumeration;
mod events;
mod interleaved;
mod isolation;
mod kernels;
mod keys;
mod leaders;
mod leaving;
mod levels;
mod liars;
mod majorities;
mod metadata;
#[cfg(feature = "mocks")]
mod mocked;
#[cfg(feature = "mocks")]
mod mocked_connections;
#[cfg(feature = "mocks")]
mod mocked_gossip;
#[cfg(feature = "mocks")]
mod mocked_lifelines;
#[cfg(feature = "mocks")]
mod mocked_manager;
mod origins;
mod ping_pong;
mod planted;
#[cfg(feature = "planted")]
mod planted_stack;
mod readiness;
mod regressions;
mod restarts;
mod seeds;
mod silence;
mod simulation;
mod stack;
mod standings;
mod storm;
mod systems;
mod transports;
mod versions;
mod worst;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
