//! The manual's longer programs, one in each module. The pages show excerpts, which `cargo xtask tidy` compares.
//!
//! A module is a whole program that uses nothing of the others, so a reader can copy it. A test at its end calls `main`.
#![allow(
    dead_code,
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    clippy::disallowed_methods,
    clippy::manual_let_else,
    clippy::map_err_ignore,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::redundant_clone,
    clippy::unused_async,
    clippy::use_self,
    reason = "a user's program does not follow this workspace's rules"
)]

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
mod requests;
mod shards;
mod shards_simulation;
mod shards_timers;
mod simulation;
mod simulation_restarts;
mod streams_bytes;
mod streams_gather;
mod streams_values;
mod tower_service;
mod versioning;
