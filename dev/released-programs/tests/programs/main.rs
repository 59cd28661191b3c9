//! The programs that the manual of 0.9.0 shows excerpts of, one in each module, with their tests.
#![allow(
    dead_code,
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::nursery,
    clippy::pedantic,
    clippy::restriction,
    reason = "a new lint is no reason to change a released program"
)]

mod cache;
mod changing_types;
mod clients;
mod durable_job;
mod durable_orders;
mod durable_service;
mod durable_simulation;
mod member_keys;
mod placement;
mod raft;
mod recipe_databases;
mod recipe_history;
mod recipe_progress;
mod replication;
mod requests;
mod shards;
mod shards_simulation;
mod shards_timers;
mod simulation;
mod simulation_restarts;
mod streams_bytes;
mod streams_values;
mod tower_service;
mod versioning;
